# One turn of deliver.yaml. The results that can contain keys are not logged.
- name: Decide which nodes are next
  command: {argv: "{{ decide }}", chdir: "{{ lookup('env', 'PWD') }}", stdin: "{{ reports }}"}
  delegate_to: localhost
  become: false
  <<: &read {no_log: true, check_mode: false, changed_when: false, failed_when: false}
  register: answer
- {fail: {msg: "{{ answer.stderr_lines or answer.msg }}"}, when: answer.rc != 0}
- {debug: {msg: "{{ answer.stderr_lines }}"}, when: answer.stderr != ''}
- {set_fact: {decision: "{{ answer.stdout | from_json }}"}, no_log: true}
- {debug: {msg: "{{ item.node }}: {{ item.summary }}"}, loop: "{{ decision.turn }}", loop_control: &label {label: "{{ item.node }}"}}

- when: not ansible_check_mode
  vars:
    script: "{{ decision.library }}\n{{ decision.scripts[item.node] }}\n"
    # a step that fails rolls the node back, and prints the error
    failures: |
      {% for result in step.results if result.rc | default(1) %}
      {% if 'error: ' in result.stdout | default('') %}
      {{ result.stdout }}
      {% else %}
      error: the update was interrupted, because the connection to {{ result.item.node }} has failed
        deliver again; otherwise {{ result.item.node }} automatically rolls back a revision that is not confirmed
      {% endif %}
      {% endfor %}
  block:
    - name: Copy the revision
      command:
        cmd: sh -s
        stdin: "{{ script }}{% for file in item.files %}receive {{ file.path | quote }} '{{ file.content }}'\n{% endfor %}stage </dev/null"
      <<: &each
        loop: "{{ decision.turn }}"
        loop_control: *label
        delegate_to: "{{ item.node }}"
        no_log: true
        ignore_unreachable: true
        failed_when: false
        register: step
    - &stop {fail: {msg: "{{ failures.splitlines() }}"}, when: failures | trim | length > 0}
    - name: Activate it
      command: {cmd: sh -s, stdin: "{{ script }}activate </dev/null"}
      <<: *each
    - *stop
    - name: Commit it when the node is healthy
      command: {cmd: sh -s, stdin: "{{ script }}{ await_health && commit; } </dev/null"}
      <<: *each
    - *stop

# The next turn would inherit the condition of a block.
- name: Ask the nodes for their facts
  command: {cmd: sh -s, stdin: "{{ decision.library }}\n{{ decision.scripts[item] }}\nreport </dev/null"}
  loop: "{{ decision.asked }}"
  delegate_to: "{{ item }}"
  ignore_unreachable: true
  <<: *read
  register: asked
  when: &continues not decision.result and not (ansible_check_mode and decision.turn)
- {set_fact: {reports: "{{ asked.results | map(attribute='stdout', default='') | join('\n') }}"}, no_log: true, when: *continues}
- {include_tasks: deliver-turn.yaml, when: *continues}
