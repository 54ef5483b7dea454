default:
  image:
    name: registry.example.com/bootstrap-kubernetes:0.10.0
    entrypoint: ['']
  tags: [plan]    # a runner that needs no access to the clusters, and never gets keys

plan:
  rules: &merge-request
    - if: $CI_PIPELINE_SOURCE == 'merge_request_event'
      changes: ['clusters/**/*', 'shared/**/*']
  variables:
    GIT_DEPTH: 0    # to have the base commit, and to find unfinished upgrades
  script:
    # only merged results pipelines have the first variable
    - base=${CI_MERGE_REQUEST_TARGET_BRANCH_SHA:-$CI_MERGE_REQUEST_DIFF_BASE_SHA}
    - bootstrap plan --base "$base" --dir 'clusters/*' --prune >plan.txt 2>&1 || test $? -eq 2
    # fails if the list of any cluster is not empty
    - bootstrap plan --base "$base" --dir 'clusters/*' -o json >plan.json || test $? -eq 2
    - |
      if grep -q '"prerequisites": \[$' plan.json; then
        echo 'Someone with the keys must first run the commands in the plan, and commit the result.'; exit 1
      fi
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
      { echo '```'; head -c 60000 plan.txt; echo '```'; } >comment.txt    # a long plan begins with its summary
      [ "$(wc -c <plan.txt)" -le 60000 ] || echo '**The plan was cut here.** The artifact plan.txt has all of it.' >>comment.txt
      echo "PRIVATE-TOKEN: $COMMENT_TOKEN" | curl --fail --silent --show-error --header @- --data-urlencode body@comment.txt \
        "$CI_API_V4_URL/projects/$CI_PROJECT_ID/merge_requests/$CI_MERGE_REQUEST_IID/notes"

apply:
  tags: [apply]    # a protected runner, which takes no jobs of other branches, and can connect to the nodes with SSH
  rules:
    - if: $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
      changes: ['clusters/**/*', 'shared/**/*']    # always true in a scheduled pipeline
  environment: clusters
  resource_group: clusters    # one at a time
  timeout: 6h
  variables:
    GIT_STRATEGY: clone    # nothing of an earlier job is used
    GIT_DEPTH: 0    # to recognize older commits
  script:
    # if the push fails, `apply` renews the certificates on the nodes anyway
    - |
      if [ "$CI_PIPELINE_SOURCE" = schedule ]; then
        bootstrap render --dir 'clusters/*' && git add clusters/*/pki &&
          { git diff --cached --quiet || git -c user.name=CI -c user.email=ci@example.com commit -m 'Renew certificates'; } &&
          git push origin "HEAD:$CI_DEFAULT_BRANCH" || { git reset --hard "$CI_COMMIT_SHA"; git clean -df; failed=yes; }
      fi
    - mkdir -p /root/.ssh
    - (umask 077; { cat "$SSH_KEY"; echo; } >/root/.ssh/id_ed25519)
    - cat "$SSH_KNOWN_HOSTS" >/root/.ssh/known_hosts
    - |
      # first the clusters in the file clusters/order, then the others
      for name in $({ cat clusters/order || :; ls clusters; } | awk '!seen[$0]++'); do
        [ -f "clusters/$name/cluster.yaml" ] || continue
        mkdir -p "clusters/$name/snapshots"
        bootstrap apply --dir "clusters/$name" --frozen --prune --yes || exit
      done
    - test -z "$failed"
  artifacts:    # snapshots from before risky changes, encrypted
    when: always
    access: developer    # not guests or the public
    paths: ['clusters/*/snapshots/**/*.age']
