name: clusters
on:
  pull_request:
    paths: ['clusters/**']
  push:
    branches: [main]
    paths: ['clusters/**']
  schedule:
    - cron: '17 6 * * 2'    # renews certificates

jobs:
  plan:
    if: github.event_name == 'pull_request'
    runs-on: self-hosted    # can connect to the APIs of the clusters
    container: registry.example.com/bootstrap-kubernetes:0.2.0
    permissions:
      contents: read
      pull-requests: write
    steps:
      - uses: actions/checkout@v4
      - name: Plan
        env:
          KUBECONFIGS: ${{ secrets.KUBECONFIGS }}
        run: |
          echo "$KUBECONFIGS" | base64 -d | tar -xz
          bootstrap plan --dir 'clusters/*' --kubeconfig '{dir}/ci.conf' >plan.txt 2>&1 || test $? -eq 2
      - name: Comment
        if: always()
        uses: actions/github-script@v7
        with:
          script: |
            const title = '`bootstrap plan`\n';
            const plan = require('fs').readFileSync('plan.txt', 'utf8').slice(0, 60000);
            const body = title + '```\n' + plan + '\n```';
            const { repo, issue } = context;
            const { data } = await github.rest.issues.listComments({ ...repo, issue_number: issue.number });
            const last = data.find((comment) => comment.body.startsWith(title));
            await (last
              ? github.rest.issues.updateComment({ ...repo, comment_id: last.id, body })
              : github.rest.issues.createComment({ ...repo, issue_number: issue.number, body }));

  apply:
    if: github.event_name != 'pull_request'
    runs-on: self-hosted    # can connect to the nodes with SSH
    container: registry.example.com/bootstrap-kubernetes:0.2.0
    environment: clusters    # restrict its secrets to the branch main
    concurrency: clusters
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0    # to recognize older commits
      # the clone belongs to the user of the runner, not to that of the container
      - run: git config --global --add safe.directory "$PWD"
      - name: Renew
        if: github.event_name == 'schedule'
        env:
          BOOTSTRAP_AGE_IDENTITY: ${{ secrets.AGE_IDENTITY }}
        run: |
          bootstrap render --dir 'clusters/*'
          git add clusters/*/pki
          git diff --cached --quiet || git -c user.name=CI -c user.email=ci@example.com commit -m 'Renew certificates'
          git push origin HEAD:main
      - name: Apply
        env:
          SSH_KEY: ${{ secrets.SSH_KEY }}
          SSH_KNOWN_HOSTS: ${{ secrets.SSH_KNOWN_HOSTS }}
          BOOTSTRAP_AGE_IDENTITY: ${{ secrets.AGE_IDENTITY }}
        run: |
          umask 077
          mkdir -p /root/.ssh
          echo "$SSH_KEY" >/root/.ssh/id_ed25519
          echo "$SSH_KNOWN_HOSTS" >/root/.ssh/known_hosts
          for cluster in canary eu us; do
            bootstrap apply --dir "clusters/$cluster" --frozen --yes || exit
          done
