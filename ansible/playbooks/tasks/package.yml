---
- name: Copy the package
  ansible.builtin.copy:
    src: "{{ ovenbird_package }}"
    dest: /var/cache/ovenbird.deb
    mode: "0644"
  diff: false
  register: ovenbird_copied
  when: ovenbird_package is defined

- name: Add the apt source
  ansible.builtin.copy:
    content: "{{ ovenbird_apt_source }}\n"
    dest: /etc/apt/sources.list.d/ovenbird.list
    mode: "0644"
  diff: false # it may have a password
  register: ovenbird_added
  when: ovenbird_apt_source is defined

- name: Find out whether there is anything to install
  ovenbird.cluster.package:
    file: "{{ '/var/cache/ovenbird.deb' if ovenbird_package is defined else omit }}"
    update_cache: true
  check_mode: true
  changed_when: ansible_check_mode and ovenbird_pending.is_pending
  register: ovenbird_pending
  when: not (ansible_check_mode and (ovenbird_copied is changed or ovenbird_added is changed))

- name: Install it
  when: not ansible_check_mode and ovenbird_pending.is_pending
  block:
    - name: Require a healthy cluster before an upgrade
      ovenbird.cluster.healthy:
        timeout_s: "{{ ovenbird_timeout_s | default(omit) }}"
      delegate_to: "{{ ovenbird_found.central }}"
      when: inventory_hostname in ovenbird_found.members and not ovenbird_pending.is_interrupted

    - name: Install the package
      ovenbird.cluster.package:
        file: "{{ '/var/cache/ovenbird.deb' if ovenbird_package is defined else omit }}"
      register: ovenbird_installed

    - name: Wait until the host runs the new version and the cluster is healthy
      ovenbird.cluster.healthy:
        versions: "{{ {inventory_hostname_short: ovenbird_installed.version} }}"
        timeout_s: "{{ ovenbird_timeout_s | default(omit) }}"
      delegate_to: "{{ ovenbird_found.central }}"
      when: inventory_hostname in ovenbird_found.members
