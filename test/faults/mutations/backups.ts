import type { MutationGroup } from "./mutation.ts";

export const BACKUPS: MutationGroup = {
  area: "backups",
  tests: [
    "test/unit/agent/cluster/backup/store-backups.test.ts",
    "test/unit/shared/databases/ha/primary-decisions.test.ts",
    "test/unit/agent/config/read-config-sources.test.ts",
    "test/unit/agent/databases/backups/schedule-and-retention.test.ts",
    "test/unit/shared/databases/backup-policy.test.ts",
    "test/unit/shared/registry/backup-incarnations.test.ts",
    "test/unit/agent/lib/backup-store/authentication.test.ts",
    "test/unit/shared/instances/backup-intervals.test.ts",
    "test/integration/programs/disk-copy.test.ts",
    "test/integration/programs/write-pause.test.ts",
  ],
  mutations: [
    {
      name: "volumes: a discarded block keeps its former data in the copy",
      edits: [
        {
          file: "agent/instances/backups/disk-copy.ts",
          find: "this.#scan(this.#fingerprints.keys(),",
          put: "this.#scan([],",
        },
      ],
    },
    {
      name: "volumes: a program's processes in other sessions keep writing",
      edits: [{ file: "agent/privileged/process-status.ts", find: "children.get(pid) ?? []", put: "[]" }],
    },
    {
      name: "volumes: a pause has no deadline",
      edits: [{ file: "agent/privileged/pause-writes.ts", find: "ended.abort(tooLong)", put: "{}" }],
    },
    {
      name: "store: a drill inherits what production stores after the recovery",
      edits: [
        { file: "shared/registry/queries/backup-ids.ts", find: " && backup.at <= one.untilMs", put: "" },
      ],
    },
    {
      name: "store: a restore by name takes another incarnation's backup",
      edits: [{ file: "shared/lib/backup-choice.ts", find: 'owner !== "other_incarnation" && ', put: "" }],
    },
    {
      name: "store: a restore by name prefers a newer unauthenticated backup",
      edits: [{ file: "shared/lib/backup-choice.ts", find: "Number(authenticated === false)", put: "0" }],
    },
    {
      name: "store: a drill expires the backups of a running ancestor",
      edits: [
        { file: "shared/registry/queries/backup-retention.ts", find: " && !running.has(tag)", put: "" },
      ],
    },
    {
      name: "store: a recovery chooses between incarnations that ran side by side",
      edits: [
        {
          file: "shared/cluster/bootstrap/choose-stored-backup.ts",
          find: "rivals.length === 0",
          put: "true",
        },
      ],
    },
    {
      name: "store: a recovery takes a changed manifest",
      edits: [
        {
          file: "shared/cluster/bootstrap/choose-stored-backup.ts",
          find: "mostTrusted(matching)",
          put: "matching",
        },
      ],
    },
    {
      name: "store: the checksums of the files are not authenticated",
      edits: [
        {
          file: "agent/lib/backup-store/authentication.ts",
          find: "mac: undefined,",
          put: "mac: undefined, files: undefined,",
        },
      ],
    },
    {
      name: "store: a restore does not verify the manifest again",
      edits: [
        { file: "agent/lib/backup-store/download.ts", find: "authenticated === true &&", put: "false &&" },
      ],
    },
    {
      name: "store: an image counts although its file is missing",
      edits: [
        {
          file: "shared/registry/queries/registry-backups.ts",
          find: "isOwnBackup(state, one) && isSound(one)",
          put: "isOwnBackup(state, one)",
        },
      ],
    },
    {
      name: "recovery: the login keys are stored without encryption",
      edits: [
        {
          file: "agent/cluster/backup/store-backups.ts",
          find: "keys !== null && { [LOGIN_KEYS_FILE]",
          put: "{ [LOGIN_KEYS_FILE]",
        },
      ],
    },
    {
      name: "recovery: image files that a kept backup names are deleted",
      edits: [
        {
          file: "shared/registry/queries/registry-backups.ts",
          find: "clusterBackups(state, kept)",
          put: "kept.slice(0, 0)",
        },
      ],
    },
    {
      name: "recovery: another cluster's image files are deleted",
      edits: [
        {
          file: "shared/registry/queries/registry-backups.ts",
          find: "deletableBackups(state, clusterBackups(state, all), retention, [...all, ...kept])",
          put: "all",
        },
      ],
    },
    {
      name: "recovery: an empty replica on a replacement host is elected",
      edits: [
        {
          file: "shared/databases/ha/election.ts",
          find: "?.peer !== primary.host",
          put: "?.peer === undefined",
        },
      ],
    },
    {
      name: "retention runs over all databases together",
      edits: [
        {
          file: "agent/databases/backups/replica-set-backups.ts",
          find: "ofSet(await this.list(), of.replicaset)",
          put: "this.list()",
        },
      ],
    },
    {
      name: "retention deletes the backups of another cluster",
      edits: [
        {
          file: "shared/registry/queries/backup-retention.ts",
          find: 'owner === "own"',
          put: "true",
        },
      ],
    },
    {
      name: "retention keeps backups for one interval only",
      edits: [
        {
          file: "agent/databases/backups/replica-set-backups.ts",
          find: "this.#options.keepMs",
          put: "this.#options.intervalMs",
        },
      ],
    },
    {
      name: "retention deletes the newest backup",
      edits: [{ file: "shared/model/stored-backups.ts", find: ".slice(0, -1)", put: "" }],
    },
    {
      name: "daily backups come weekly",
      edits: [
        {
          file: "agent/databases/backups/replica-set-backups.ts",
          find: "newestMs + intervalMs",
          put: "newestMs + 7 * intervalMs",
        },
      ],
    },
    {
      name: "the configured interval is seven times too long",
      edits: [
        {
          file: "agent/config/resolve-config.ts",
          find: 'integer("database.backup_interval_h")',
          put: '7 * integer("database.backup_interval_h")',
        },
      ],
    },
    {
      name: "the backup of one database postpones that of another",
      edits: [
        {
          file: "agent/databases/backups/replica-set-backups.ts",
          find: "ofSet(this.#cachedBackups, set.uuid)",
          put: "this.#cachedBackups",
        },
      ],
    },
    {
      name: "a failed backup is retried only after a whole interval",
      edits: [
        {
          file: "agent/lib/backup-store/scheduler.ts",
          find: "RETRY_MS = 900_000",
          put: "RETRY_MS = 86_400_000",
        },
      ],
    },
    {
      name: "the primary takes a backup without waiting for its replicas",
      edits: [
        {
          file: "agent/databases/backups/replica-set-backups.ts",
          find: "backupDelayMs(candidates, uuid)",
          put: "0",
        },
      ],
    },
    {
      name: "a missing backup is reported only after a week",
      edits: [
        {
          file: "shared/databases/backup-policy.ts",
          find: "OVERDUE_INTERVALS = 2",
          put: "OVERDUE_INTERVALS = 7",
        },
      ],
    },
  ],
};
