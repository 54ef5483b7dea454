default:
  image:
    name: registry.example.com/bootstrap-kubernetes:0.2.0
    entrypoint: ['']
  tags: [clusters]    # a runner that can connect to the clusters

plan:
  rules: &merge-request
    - if: $CI_PIPELINE_SOURCE == 'merge_request_event'
      changes: ['clusters/**/*']
  script:
    - base64 -d "$KUBECONFIGS" | tar -xz
    - bootstrap plan --dir 'clusters/*' --kubeconfig '{dir}/ci.conf' >plan.txt 2>&1 || test $? -eq 2
  after_script:
    - cat plan.txt
  artifacts:
    when: always
    paths: [plan.txt]

comment:
  stage: deploy
  rules: *merge-request
  when: always
  image:
    name: curlimages/curl
    entrypoint: ['']
  script:
    - |
      { echo '```'; head -c 60000 plan.txt; echo '```'; } >comment.txt
      echo "PRIVATE-TOKEN: $COMMENT_TOKEN" | curl --fail --silent --show-error --header @- --data-urlencode body@comment.txt \
        "$CI_API_V4_URL/projects/$CI_PROJECT_ID/merge_requests/$CI_MERGE_REQUEST_IID/notes"

apply:
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
      changes: ['clusters/**/*']    # always true in a scheduled pipeline
  environment: clusters
  resource_group: clusters    # one at a time
  variables:
    GIT_DEPTH: 0    # to recognize older commits
  script:
    - |
      if [ "$CI_PIPELINE_SOURCE" = schedule ]; then
        bootstrap render --dir 'clusters/*'
        git add clusters/*/pki
        git diff --cached --quiet || git -c user.name=CI -c user.email=ci@example.com commit -m 'Renew certificates'
        git push origin "HEAD:$CI_DEFAULT_BRANCH"
      fi
    - umask 077
    - mkdir -p /root/.ssh
    - cat "$SSH_KEY" >/root/.ssh/id_ed25519
    - cat "$SSH_KNOWN_HOSTS" >/root/.ssh/known_hosts
    - for cluster in canary eu us; do bootstrap apply --dir "clusters/$cluster" --frozen --yes || exit; done
