---
- name: Generate the configuration
  ansible.builtin.command:
    argv: "{{ raftctl_command + raftctl_cluster + ['-i', item, 'generate', 'haproxy', '-o', 'json'] + flags + timing + fallback }}"
  vars:
    fallback: "{{ [] if runs_script | bool else ['--health-checks'] }}"
    unit: "{{ 'ms' if (haproxy_interval | string).isdigit() else '' }}"
    timing: "{{ ['--interval=' ~ haproxy_interval ~ unit] if haproxy_interval else [] }}"
    flags:
      - "--bind={{ bind_address }}"
      - "--primary-port={{ haproxy_primary_port }}"
      - "--replicas-port={{ haproxy_replicas_port }}"
      - "--max-lag={{ haproxy_replica_lag_max }}"
      - "--zone={{ haproxy_zone | default('') }}"  # a variable of each host: the zone whose replicas get its reads
      - "--directory={{ haproxy_directory }}"
  loop: "{{ ansible_inventory_sources }}"  # one of them has the cluster
  register: generating
  delegate_to: localhost
  become: false
  changed_when: false
  failed_when: false
  check_mode: false

- name: Stop if that has failed
  ansible.builtin.fail:
    msg: "{{ generating.results | map(attribute='stderr', default='') | select | join('\n') or generating.results[0].msg }}"
  when: generating.results | selectattr('rc', 'eq', 0) | list | length == 0

- name: Take the result
  ansible.builtin.set_fact:
    generated: "{{ (generating.results | selectattr('rc', 'eq', 0) | first).stdout | from_json }}"
