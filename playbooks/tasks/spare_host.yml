---
# Return once this host can go away without a stop of writes, and is not the primary.
- name: Wait until no cluster needs this witness
  ansible.builtin.command:
    argv: [sh, -s]
    stdin: "{{ lookup('file', 'spare_witness.sh') }}"
  register: witness_spared
  until: witness_spared.rc == 0
  retries: "{{ health_retries | default(first_health_retries) }}"
  delay: 2
  changed_when: false
  when: not has_mysql

- name: Wait until the cluster can do without this mysqld
  when: has_mysql
  block:
    - name: Wait until the cluster is healthy
      ansible.builtin.include_tasks: wait_healthy.yml

    # It refuses if writes would stop, or if mysqld would not start with the present option files.
    - name: Check a restart
      ansible.builtin.command:
        argv: "{{ raftctl_command + raftctl_cluster + ['restart', '--dry-run', inventory_hostname] }}"
      delegate_to: localhost
      connection: local
      vars:
        ansible_become: false
      changed_when: false

    - name: Read the cluster's settings, before a switchover ends the return to the preferred zone
      ansible.builtin.command:
        argv: "{{ raftctl_command + raftctl_cluster + ['-o', 'json', 'config', 'show'] }}"
      delegate_to: localhost
      connection: local
      vars:
        ansible_become: false
      register: config_now
      changed_when: false

    - name: Keep the first answer
      ansible.builtin.set_fact:
        config_before: "{{ config_before | default(config_now) }}"

    - name: Hand over
      ansible.builtin.include_tasks: hand_over.yml
