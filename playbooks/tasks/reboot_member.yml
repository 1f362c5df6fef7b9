---
# One host's turn in reboot.yml.
- name: Address this host's cluster
  ansible.builtin.set_fact:
    raftctl_cluster: [-c, "{{ reboot_cluster }}"]

- name: Find MySQL
  ansible.builtin.include_tasks: find_mysql.yml
  when: has_mysql

# A package's script may restart anything, so the patches need a host that can be spared, too.
- name: Wait until the host can be spared
  ansible.builtin.include_tasks: spare_host.yml

- name: Patch
  when: patch | bool
  block:
    # upgrade.yml upgrades these, because a replica must never be older than its source.
    - name: Find MySQL's packages
      ansible.builtin.command:
        argv: [sh, -s, --, "{{ mysql_found.mysqld }}"]
        stdin: "{{ lookup('file', 'mysql_packages.sh') }}"
      register: mysqld_package
      changed_when: false
      failed_when: mysqld_package.rc is not defined  # no package has a mysqld from a tarball
      when: has_mysql

    - name: Upgrade all other packages, time limit in seconds {{ package_seconds }}
      ansible.builtin.command:
        argv: "{{ ['sh', '-s', '--'] + mysqld_package.stdout_lines | default([]) }}"
        stdin: "{{ lookup('file', 'patch.sh') }}"
      timeout: "{{ package_seconds }}"
      register: patched
      changed_when: patched.stdout_lines[-1:] == ['changed']

    - name: Ask again, because patches take long
      ansible.builtin.include_tasks: spare_host.yml

- name: Reboot, time limit in seconds {{ reboot_seconds }}
  ansible.builtin.reboot:
    reboot_command: systemctl reboot
    # A container keeps the kernel's boot id, but gets a new init process.
    boot_time_command: cat /proc/sys/kernel/random/boot_id && cut -d ' ' -f 22 /proc/1/stat
    reboot_timeout: "{{ reboot_seconds }}"
  timeout: 0

- name: Prove a data host
  when: has_mysql
  block:
    - name: Wait for MySQL
      ansible.builtin.include_tasks: change_unit.yml
      vars:
        unit_state: started

    - name: Wait for the cluster, and rehearse a failover
      ansible.builtin.include_tasks: prove_member.yml

    - name: Let the primary return to the preferred zone
      ansible.builtin.include_tasks: prefer_zone_again.yml

- name: Prove a witness, for each of its clusters
  ansible.builtin.include_tasks: spare_host.yml
  when: not has_mysql

- name: Mark the host as finished
  ansible.builtin.copy:
    dest: "{{ reboot_mark }}"
    content: "{{ reboot_run }}\n"
    mode: "0644"
