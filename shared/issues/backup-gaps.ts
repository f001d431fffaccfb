import type { BackupGap } from "#shared/model/registry-backups.ts";

import { hostIssuesAt, type DetectedIssue, type IssueContext } from "./rule-types.ts";

type Text = Pick<DetectedIssue, "kind" | "summary" | "meaning" | "remedy" | "command">;

const TEXTS: Readonly<Record<BackupGap, Text>> = {
  on_hosts: {
    kind: "backups_stay_on_hosts",
    summary: "No backup leaves the cluster's hosts",
    meaning: "If all hosts are lost, so are the databases, images and secrets.",
    remedy:
      "Store backups in a bucket or on a network share; see docs/guides/BACKUPS.md. To see the current location:",
    command: "muster config get database.backup_path",
  },
  registry_off: {
    kind: "backups_stay_on_hosts",
    summary: "The registry and the image files are not backed up, because backup.interval_h is 0",
    meaning: "If all hosts are lost, the cluster cannot be recovered from the backup store.",
    remedy: "Turn registry backups on:",
    command: "muster config set backup.interval_h=6",
  },
  no_key: {
    kind: "backups_lack_login_keys",
    summary: "The login keys are not backed up, because there is no backup key to encrypt them with",
    meaning: "If all hosts are lost, databases get new passwords, and secrets must be entered again.",
    remedy: "Set a backup key; see docs/guides/BACKUPS.md. To see the current setting:",
    command: "muster config get database.backup_encryption_key_file",
  },
};

/** Reports what a recovery after the loss of all hosts would lack, according to the leader, which stores the registry. */
export function backupGapIssues(context: IssueContext): DetectedIssue[] {
  const reported = [...context.registry.members.keys()].flatMap((peer) => hostIssuesAt(context, peer));
  const gap = reported.find(({ kind, of }) => kind === "backup_gap" && Object.hasOwn(TEXTS, of));
  return gap === undefined ? [] : [{ subject: "", hosts: [], since: null, ...TEXTS[gap.of as BackupGap] }];
}
