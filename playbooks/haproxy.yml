---
# Set up HAProxy, which asks the controllers which member is primary. Clients always connect to the same address. If a member
# is no longer the primary, or no longer a healthy replica, HAProxy closes its connections at once and clients reconnect.
- name: Set up HAProxy
  hosts: "{{ haproxy_hosts | default('haproxy') }}"
  become: "{{ haproxy_become | default(true) }}"
  gather_facts: false
  timeout: "{{ step_seconds }}"
  vars_files: [vars/common.yml]
  vars:
    haproxy_package: haproxy                 # "" if it is already installed
    haproxy_service: haproxy.service         # "" if something else starts it
    haproxy_directory: /etc/haproxy
    haproxy_selinux: true                    # false: leave SELinux's boolean haproxy_connect_any alone
    haproxy_bind: "*"
    haproxy_primary_port: 6446
    haproxy_replicas_port: 6447
    haproxy_replica_lag_max: 10s             # replicas with more lag get no reads
    # Each HAProxy sends two requests per interval to each controller. All together, they may send 100 per second.
    haproxy_interval: "{{ [500, 20 * (query('inventory_hostnames', haproxy_hosts | default('haproxy')) | length)] | max }}ms"
    haproxy_authority: "{{ ansible_inventory_sources[0] | dirname }}/.raftctl/{{ cluster }}/ca.crt"
  tasks:
    - name: Install the package
      ansible.builtin.package:
        name: "{{ haproxy_package }}"
        state: present
      timeout: "{{ package_seconds }}"
      when: haproxy_package | length > 0

    # SELinux lets HAProxy use only the ports of web servers: it could neither listen on its ports nor reach MySQL.
    - name: Ask SELinux whether HAProxy may use any port
      ansible.builtin.command:
        argv: [getsebool, haproxy_connect_any]
      register: selinux_boolean
      changed_when: false
      failed_when: false  # SELinux is disabled or not installed
      check_mode: false
      when: haproxy_selinux | bool and haproxy_service | length > 0

    - name: Allow it, also after a reboot
      ansible.builtin.command:
        argv: [setsebool, -P, haproxy_connect_any, "on"]
      changed_when: true
      when: selinux_boolean.stdout | default('') is search('--> off')

    - name: Copy the CA certificate, to verify the controllers
      ansible.builtin.copy:
        src: "{{ haproxy_authority }}"
        dest: "{{ haproxy_directory }}/raftctl-{{ cluster }}.crt"
        mode: "0644"
      notify: Reload HAProxy

    - name: Write the configuration
      ansible.builtin.template:
        src: haproxy.cfg.j2
        dest: "{{ haproxy_directory }}/haproxy.cfg"
        mode: "0644"
        validate: haproxy -c -f %s
      notify: Reload HAProxy

    - name: Start HAProxy now and at boot
      ansible.builtin.systemd_service:
        name: "{{ haproxy_service }}"
        enabled: true
        state: started
      when: haproxy_service | length > 0

  handlers:
    - name: Reload HAProxy
      ansible.builtin.systemd_service:
        name: "{{ haproxy_service }}"
        state: reloaded
      when: haproxy_service | length > 0
