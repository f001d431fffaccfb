# Installs Debian's updates on the hosts in the inventory group `muster`, and reboots them one at a time:
#   ansible-playbook -i HOSTS packaging/ansible/patch.yml
- name: Patch and reboot the hosts of a muster cluster
  hosts: muster
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Patch and reboot the host
      ansible.builtin.import_role:
        name: muster
        tasks_from: patch
