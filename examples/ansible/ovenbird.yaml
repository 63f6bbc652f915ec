# Creates a cluster from the hosts in the group `ovenbird`. The playbook is idempotent, so the same command also adds a
# new host or installs a new version of the package:
#   ansible-playbook -i hosts.yaml ovenbird.yaml -e package="$(realpath dist/ovenbird_*_amd64.deb)"
- name: Install the package
  hosts: ovenbird
  become: true
  gather_facts: false
  tasks:
    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ package }}"
        dest: /var/cache/ovenbird.deb
        mode: "0644"

    - name: Update the package lists
      ansible.builtin.command: apt-get update # noqa: command-instead-of-module
      changed_when: false

    # Not with the apt module: it installs the dependencies first, which would start Debian's OVN daemons.
    - name: Install the package and its dependencies
      ansible.builtin.command: apt-get install --yes --no-install-recommends /var/cache/ovenbird.deb # noqa: command-instead-of-module
      environment: {DEBIAN_FRONTEND: noninteractive, LC_ALL: C.UTF-8}
      register: apt
      changed_when: "'0 upgraded, 0 newly installed, 0 to remove' not in apt.stdout"

- name: Create the cluster
  hosts: ovenbird[0]
  become: true
  gather_facts: false
  tasks:
    - name: Initialize the first host
      ansible.builtin.command:
        argv: "{{ ['ovenbird', 'init', '-o', 'json', '--name', inventory_hostname_short] + options }}"
      vars: &options
        uplink_options: "{{ uplinks | default({}) | dictsort | map('join', '=') | map('regex_replace', '^', '--uplink=') | list }}"
        options: "{{ uplink_options + (['--tunnel-address', tunnel_address] if tunnel_address is defined else []) }}"
      register: init
      changed_when: (init.stdout | from_json).changed

- name: Join the other hosts
  hosts: ovenbird[1:]
  become: true
  gather_facts: false
  serial: 1
  tasks:
    - name: Check whether the host is already in a cluster
      ansible.builtin.stat:
        path: /var/lib/ovenbird/cluster.yaml
      register: cluster

    - name: Join with a new token
      when: not cluster.stat.exists and not ansible_check_mode
      block:
        - name: Create a join token on the first host
          ansible.builtin.command: ovenbird host add {{ inventory_hostname_short }} --valid-hours 1 -o json
          delegate_to: "{{ groups.ovenbird[0] }}"
          register: host_add
          changed_when: true

        - name: Join
          ansible.builtin.command:
            argv: "{{ ['ovenbird', 'join', token, '-o', 'json', '--name', inventory_hostname_short] + options }}"
          vars:
            <<: *options
            token: "{{ (host_add.stdout | from_json).token }}"
          register: join
          changed_when: (join.stdout | from_json).changed

    - name: Ensure that the agent is running
      ansible.builtin.service:
        name: ovenbird
        state: started
        enabled: true

- name: Verify the cluster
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
