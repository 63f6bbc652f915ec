# Makes one cluster of the hosts of the group `ovenbird`. Whatever is done already is left as it is, so a new host, or a
# new version of the package, takes the same command:
#   ansible-playbook -i hosts.yaml ovenbird.yaml -e package="$(realpath dist/ovenbird_*+deb12_amd64.deb)"
- name: Install the package
  hosts: ovenbird
  become: true
  gather_facts: false
  tasks:
    - name: Copy it
      ansible.builtin.copy:
        src: "{{ package }}"
        dest: /var/cache/ovenbird.deb
        mode: "0644"

    - name: Fetch the lists of Debian's packages
      ansible.builtin.command: apt-get update # noqa: command-instead-of-module
      changed_when: false

    # Not by the module apt: it installs Debian's OVN first, whose daemons would start then.
    - name: Install it, and what it depends on
      ansible.builtin.command: apt-get install --yes --no-install-recommends /var/cache/ovenbird.deb # noqa: command-instead-of-module
      environment: {DEBIAN_FRONTEND: noninteractive, LC_ALL: C.UTF-8}
      register: apt
      changed_when: "'0 upgraded, 0 newly installed, 0 to remove' not in apt.stdout"

- name: Begin the cluster
  hosts: ovenbird[0]
  become: true
  gather_facts: false
  tasks:
    - name: Make the first host a cluster
      ansible.builtin.command:
        argv: "{{ ['ovenbird', 'init', '-o', 'json', '--name', inventory_hostname_short] + options }}"
      vars: &options
        options: "{{ uplinks | default({}) | dictsort | map('join', '=') | map('regex_replace', '^', '--uplink=') | list }}"
      register: init
      changed_when: (init.stdout | from_json).changed

- name: Let the others join
  hosts: ovenbird[1:]
  become: true
  gather_facts: false
  serial: 1
  tasks:
    - name: See whether the host is in a cluster
      ansible.builtin.stat:
        path: /var/lib/ovenbird/cluster.yaml
      register: cluster

    - name: Invite and join
      when: not cluster.stat.exists and not ansible_check_mode
      block:
        - name: Invite it on the first host
          ansible.builtin.command: ovenbird host add {{ inventory_hostname_short }} --valid-hours 1 -o json
          delegate_to: "{{ groups.ovenbird[0] }}"
          register: invitation
          changed_when: true

        - name: Join
          ansible.builtin.command:
            argv: "{{ ['ovenbird', 'join', token, '-o', 'json', '--name', inventory_hostname_short] + options }}"
          vars:
            <<: *options
            token: "{{ (invitation.stdout | from_json).token }}"
          register: join
          changed_when: (join.stdout | from_json).changed

    - name: Have the agent run
      ansible.builtin.service:
        name: ovenbird
        state: started
        enabled: true

- name: See that all is well
  hosts: ovenbird[0]
  become: true
  gather_facts: false
  tasks:
    - name: Wait until the cluster is healthy
      ansible.builtin.command: ovenbird status -o json
      register: status
      changed_when: false
      until: status.rc == 0
      retries: 60
      delay: 5
