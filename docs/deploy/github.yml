name: clusters
on:
  pull_request:
    paths: ['clusters/**', 'shared/**']
  push:
    branches: [main]
    paths: ['clusters/**', 'shared/**']
  schedule:
    - cron: '17 6 * * 2'    # renews certificates

jobs:
  plan:
    if: github.event_name == 'pull_request'
    runs-on: {group: plan}    # needs no access to the clusters, and never gets keys
    container: registry.example.com/bootstrap-kubernetes:0.10.0
    permissions:
      contents: read
      pull-requests: write
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0    # to find unfinished upgrades
      # the clone belongs to the user of the runner, not to that of the container
      - run: git config --global --add safe.directory "$PWD"
      # GitHub checks out a merge commit, whose first parent is the target branch
      - name: Plan
        run: bootstrap plan --base HEAD^ --dir 'clusters/*' --prune >plan.txt 2>&1 || test $? -eq 2
      - name: Print
        if: always()
        run: cat plan.txt
      - name: Prerequisites    # fails if the list of any cluster is not empty
        run: |
          bootstrap plan --base HEAD^ --dir 'clusters/*' -o json >plan.json || test $? -eq 2
          if grep -q '"prerequisites": \[$' plan.json; then
            echo 'Someone with the keys must first run the commands in the plan, and commit the result.'; exit 1
          fi
      - name: Comment
        if: always()
        uses: actions/github-script@v8
        with:
          script: |
            const title = '`bootstrap plan`\n';
            const plan = require('fs').readFileSync('plan.txt', 'utf8');    // a long one begins with its summary
            const cut = plan.length > 60000 ? '\n**The plan was cut here.** The step "Print" has all of it.' : '';
            const body = title + '```\n' + plan.slice(0, 60000) + '\n```' + cut;
            const { repo, issue } = context;
            const comments = await github.paginate(github.rest.issues.listComments, { ...repo, issue_number: issue.number });
            const last = comments.find((comment) => comment.body.startsWith(title));
            await (last
              ? github.rest.issues.updateComment({ ...repo, comment_id: last.id, body })
              : github.rest.issues.createComment({ ...repo, issue_number: issue.number, body }));

  apply:
    if: github.event_name != 'pull_request'
    runs-on: {group: apply}    # can connect to the nodes with SSH. Allow only this workflow of the branch main to use the group
    container: registry.example.com/bootstrap-kubernetes:0.10.0
    environment: clusters    # restrict its secrets to the branch main
    concurrency: clusters
    permissions:
      contents: read
    env:
      BOOTSTRAP_AGE_IDENTITY: ${{ secrets.AGE_IDENTITY }}
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0    # to recognize older commits
          ssh-key: ${{ secrets.DEPLOY_KEY }}    # the token of the workflow cannot push to a protected branch
      # the clone belongs to the user of the runner, not to that of the container
      - run: git config --global --add safe.directory "$PWD"
      - name: Renew
        if: github.event_name == 'schedule'
        run: |
          bootstrap render --dir 'clusters/*' && git add clusters/*/pki &&
            { git diff --cached --quiet || git -c user.name=CI -c user.email=ci@example.com commit -m 'Renew certificates'; } &&
            git push origin HEAD:main || { git reset --hard "$GITHUB_SHA"; git clean -df; exit 1; }
      - name: Apply
        if: ${{ !cancelled() }}    # if the push has failed, this renews the certificates on the nodes anyway
        env:
          SSH_KEY: ${{ secrets.SSH_KEY }}
          SSH_KNOWN_HOSTS: ${{ secrets.SSH_KNOWN_HOSTS }}
        run: |
          mkdir -p /root/.ssh
          (umask 077; echo "$SSH_KEY" >/root/.ssh/id_ed25519)
          echo "$SSH_KNOWN_HOSTS" >/root/.ssh/known_hosts
          # first the clusters in the file clusters/order, then the others
          for name in $({ cat clusters/order || :; ls clusters; } | awk '!seen[$0]++'); do
            [ -f "clusters/$name/cluster.yaml" ] || continue
            mkdir -p "clusters/$name/snapshots"
            bootstrap apply --dir "clusters/$name" --frozen --prune --yes
          done
      - if: always()
        uses: actions/upload-artifact@v6
        with:
          name: snapshots    # from before risky changes, encrypted
          path: clusters/*/snapshots/**/*.age
          if-no-files-found: ignore
