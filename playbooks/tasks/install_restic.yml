---
# A restic that is there already stays: it may be newer than the distribution's. `raftctl bootstrap` checks its version.
- name: Look for restic
  ansible.builtin.command:
    argv: [env, "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", "{{ backup_settings.restic | default('restic', true) }}", version]
  register: restic_found
  changed_when: false
  failed_when: false
  check_mode: false

- name: Install restic and tar
  vars:
    restic_packages: "{{ ['tar'] + ([] if restic_found.rc == 0 else ['restic']) }}"
  block:
    - name: Install restic and tar from the host's repositories
      ansible.builtin.import_tasks: packages.yml
      vars:
        package_names: "{{ restic_packages }}"
  rescue:
    - name: Add EPEL, which has restic for RHEL and its relatives
      ansible.builtin.import_tasks: packages.yml
      vars:
        package_names: "{{ epel_package }}"
      when: ansible_facts.os_family == 'RedHat'

    - name: Refresh apt's lists
      ansible.builtin.apt:
        update_cache: true
      when: ansible_facts.os_family == 'Debian'

    - name: Try again to install restic and tar
      ansible.builtin.import_tasks: packages.yml
      vars:
        package_names: "{{ restic_packages }}"
