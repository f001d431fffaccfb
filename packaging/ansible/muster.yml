# Creates a cluster from the hosts in the inventory group `muster`, and joins hosts that are new to the group:
#   ansible-playbook -i HOSTS packaging/ansible/muster.yml -e muster_package=dist/muster_0.7.0_amd64.deb
- name: Set up a muster cluster
  hosts: muster
  become: true
  gather_facts: false
  roles:
    - muster
