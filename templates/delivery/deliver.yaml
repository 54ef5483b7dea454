# Delivers the rendered files with Ansible: see docs/guides/deliver-files.md. Run it in the cluster directory:
#   ansible-playbook -i INVENTORY deliver.yaml
# It takes the steps of deliver.mjs. The first host runs all tasks, and delegates them to the nodes.
- name: Deliver the files
  hosts: all
  become: true
  gather_facts: false
  run_once: true
  vars:
    decide: >-
      {{ ['bootstrap', 'plan', '--kubeconfig', 'super-admin.conf', '--before-copy', '-o', 'json', '--from', playbook_dir ~ '/..']
        + ansible_play_hosts_all | map('regex_replace', '^', '--node=') | list }}
  tasks:
    - block:
        # with the process ID of this playbook, a later run on this machine can take over its locks
        - {set_fact: {reports: "begin {{ lookup('pipe', 'ps -o ppid= -p $PPID || true') | trim }}"}}
        - {include_tasks: deliver-turn.yaml}
        - {debug: {msg: "{{ decision.result }}"}, when: not ansible_check_mode}
      always:
        - name: Release the nodes
          command: {cmd: sh -s, stdin: "{{ decision.library }}\n{{ decision.scripts[item] }}\nfinish </dev/null"}
          loop: "{{ decision.scripts | default({}) | list }}"
          delegate_to: "{{ item }}"
          ignore_unreachable: true
          check_mode: false
          changed_when: false
