/** Documented commands that no test runs, with the reasons. The other lines of their scripts are run. */
export const UNTESTED_COMMANDS: readonly { readonly why: string; readonly commands: readonly string[] }[] = [
  {
    why: "they are the CI itself: .ci/run and .ci/stranger run them, or their parts",
    commands: [
      ".ci/run",
      ".ci/setup",
      "npm ci",
      "npm start",
      "npm run -s muster --",
      "npm test",
      "npm ci && npm start",
      "npm ci && npm test",
      "npm ci && npm run package",
      "npm run check",
      "npm run types",
      "npm run test:all",
      "npm run test:netns",
      "npm run test:systemd",
      "npx vitest run -c test/vitest.config.ts FILE",
      "MUSTER_TEST_SCREENSHOTS=/tmp/screenshots npm run test:all -- test/e2e/dashboard",
    ],
  },
  {
    why: "measurements and long trials, which need the machine for themselves: together more than an hour",
    commands: [
      "npm run bench",
      "npm run bench -- --only busy",
      "npm run bench -- --only large-redis,large-tarantool",
      "npm run bench -- --only commit,reads,start",
      "npm run results",
      "npm run sim:scale",
      "npm run test:databases",
      "npm run test:databases -- --seeds 100",
      "npm run test:extended",
      "npm run test:failover",
      "npm run test:failover -- --to 20000",
      "npm run test:mutations",
    ],
  },
  {
    why: "it fetches all dependencies of a commit from the internet",
    commands: ["npm run released -- COMMIT"],
  },
  {
    why: "the kernel of the CI has no format for quotas, and its hosts no root file system of their own",
    commands: ["mount -o remount,usrjquota=aquota.user,jqfmt=vfsv1 /", "quotacheck -ucm / && quotaon /"],
  },
];
