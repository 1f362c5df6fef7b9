---
# RHEL 8 comes with Python 3.6, in which no module of ansible-core 2.17 or later runs. So this uses no module.
- name: Find a Python for Ansible
  when: ansible_python_interpreter is not defined and python_search is not defined and ansible_version.full is version('2.17', '>=')
  ansible.builtin.raw: sh -c {{ lookup('file', 'find_python.sh') | quote }} sh {{ python_minor }} {{ python_to_install | quote }}
  vars:
    python_minor: "{{ {17: 7, 18: 8, 19: 8}.get(ansible_version.minor, 9) }}"
    python_to_install: "{{ '' if ansible_check_mode else python_package | default('') }}"
  register: python_search
  changed_when: "'installed=' in python_search.stdout"
  check_mode: false

- name: Use that Python
  ansible.builtin.set_fact:
    ansible_python_interpreter: "{{ python_search.stdout | regex_findall('python=(/[^\r\n]+)') | last }}"
  when: "'python=/' in python_search.stdout | default('')"
