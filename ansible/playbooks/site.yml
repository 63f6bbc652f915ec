---
# Brings the hosts of the group `ovenbird` to the state in the inventory. `ovenbird docs automation` has the variables.
- name: Find the cluster
  hosts: ovenbird
  become: true
  gather_facts: false
  tasks:
    - name: Ask every host for its cluster, also those outside --limit
      ovenbird.cluster.membership_info:
      delegate_to: "{{ item }}"
      loop: "{{ [inventory_hostname] + (outside_limit if inventory_hostname == ansible_play_hosts_all[0] else []) }}"
      vars:
        outside_limit: "{{ groups.ovenbird | reject('in', ansible_play_hosts_all) | list }}"
      ignore_unreachable: true
      register: ovenbird_answers

    - name: Require that there is one cluster, or certainly none
      ansible.builtin.set_fact:
        ovenbird_found: "{{ results | flatten | ovenbird.cluster.survey(hostvars) }}"
      vars:
        results: "{{ ansible_play_hosts_all | map('extract', hostvars, ['ovenbird_answers', 'results']) | list }}"
      run_once: true # noqa: run-once[task]

    - name: Leave out a host that did not answer, because it may be a member
      ansible.builtin.fail:
        msg: This host did not answer. Run the playbook again when it is back.
      when: inventory_hostname in ovenbird_found.silent

- name: Prepare the hosts
  hosts: ovenbird
  become: true
  gather_facts: false
  tasks:
    - name: Install the package on a host that is in no cluster
      ansible.builtin.import_tasks: tasks/package.yml
      when: inventory_hostname not in ovenbird_found.members

    - name: Start the agent of a member
      ansible.builtin.systemd_service:
        name: ovenbird
        state: started
        enabled: true
      when: inventory_hostname in ovenbird_found.members

- name: Create the cluster
  hosts: ovenbird
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Initialize the first central host
      ovenbird.cluster.member: &member
        name: "{{ inventory_hostname_short }}"
        roles: "{{ ovenbird_roles | default(omit) }}"
        uplinks: "{{ ovenbird_uplinks | default(omit) }}"
        address: "{{ ovenbird_address | default(omit) }}"
        tunnel_address: "{{ ovenbird_tunnel_address | default(omit) }}"
        init_options: "{{ ovenbird_init_options | default([]) }}"
      when: not ovenbird_found.members and inventory_hostname == ovenbird_found.central

- name: Join new and reinstalled hosts
  hosts: ovenbird
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Join with a new token
      when: inventory_hostname not in ovenbird_found.members + [ovenbird_found.central]
      block:
        - name: Create a join token
          ansible.builtin.command:
            argv: "{{ ['ovenbird', 'host', 'add', inventory_hostname_short, '--valid-hours=1', '-ojson'] + roles_option }}"
          vars:
            roles_option: "{{ ['--roles', ovenbird_roles | join(',')] if ovenbird_roles is defined else [] }}"
          delegate_to: "{{ ovenbird_found.central }}"
          register: ovenbird_invitation
          changed_when: true
          failed_when: false
          no_log: true

        - name: Say why there is no token
          ansible.builtin.fail:
            msg: "{{ ovenbird_invitation.stderr | default('') or ovenbird_invitation.msg }}"
          when: ovenbird_invitation.rc | default(0) != 0

        - name: Join
          ovenbird.cluster.member:
            <<: *member
            token: "{{ 'none' if ansible_check_mode else (ovenbird_invitation.stdout | from_json).token }}"

- name: Apply the roles and uplinks of the inventory
  hosts: ovenbird
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Update the Host object
      ovenbird.cluster.host:
        name: "{{ inventory_hostname_short }}"
        roles: "{{ ovenbird_roles | default(omit) }}"
        uplinks: "{{ ovenbird_uplinks | default(omit) }}"
        tunnel_address: "{{ ovenbird_tunnel_address | default(omit) }}"
      delegate_to: "{{ ovenbird_found.central }}"
      register: ovenbird_settings
      when: inventory_hostname in ovenbird_found.members

    - name: Wait until the host has its new roles # noqa: no-handler
      ovenbird.cluster.healthy:
        timeout_s: "{{ ovenbird_timeout_s | default(omit) }}"
      delegate_to: "{{ ovenbird_found.central }}"
      when: ovenbird_settings is changed and 'roles' in ovenbird_settings.fields and not ansible_check_mode

- name: Upgrade one host at a time
  hosts: ovenbird
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Upgrade the package of a member
      ansible.builtin.import_tasks: tasks/package.yml
      when: inventory_hostname in ovenbird_found.members

- name: Verify the cluster
  hosts: ovenbird
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Wait until the cluster is healthy
      ovenbird.cluster.healthy:
        timeout_s: "{{ ovenbird_timeout_s | default(omit) }}"
      delegate_to: "{{ ovenbird_found.central }}"
      run_once: true # noqa: run-once[task]
      when: not ansible_check_mode
