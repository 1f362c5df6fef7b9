---
# Bring `package_names` into `package_state`: present or latest. With `package_preview`, only find out whether that would
# change anything. The answer is in `package_result`.
- name: Find the package manager
  ansible.builtin.setup:
    gather_subset: [min]
  when: ansible_facts.pkg_mgr is not defined

- name: Run the package manager, time limit in seconds {{ package_seconds }}
  ansible.builtin.package:
    name: "{{ package_names }}"
    state: "{{ package_state | default('present') }}"
  check_mode: "{{ ansible_check_mode or package_preview | default(false) }}"
  timeout: "{{ package_seconds }}"
  register: package_by_module
  when: not is_rhel_8

# Ansible's module needs dnf's library. RHEL 8 has that only for Python 3.6, in which no module of ansible-core 2.17 or later runs.
- name: Run dnf, time limit in seconds {{ package_seconds }}
  ansible.builtin.command:
    argv: "{{ ['sh', '-s', '--', dnf_answer, package_state | default('present')] + dnf_names }}"
    stdin: "{{ lookup('file', 'dnf.sh') }}"
  vars:
    dnf_answer: "{{ '--assumeno' if ansible_check_mode or package_preview | default(false) else '--assumeyes' }}"
    dnf_names: "{{ [package_names] | flatten | join(',') | split(',') | map('trim') | select | list }}"
  check_mode: false
  timeout: "{{ package_seconds }}"
  register: package_by_dnf
  changed_when: package_by_dnf.stdout_lines[-1:] == ['changed']
  when: is_rhel_8
