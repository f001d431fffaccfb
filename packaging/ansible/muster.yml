# Makes the hosts of the group `muster` one cluster, and adds those that are new to the group:
#   ansible-playbook -i HOSTS packaging/ansible/muster.yml -e muster_package=dist/muster_0.4.0_amd64.deb
- name: One cluster of these hosts
  hosts: muster
  become: true
  gather_facts: false
  roles:
    - muster
