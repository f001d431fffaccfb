import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { BackupGap } from "#shared/model/registry-backups.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";

import { hostIssuesAt, isAliveOrSuspect, type DetectedIssue, type IssueContext } from "./rule-types.ts";
import { dataBackedUpOnHosts } from "./uncovered-data.ts";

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
    meaning:
      "If all hosts are lost, databases get new passwords, and secrets and variables must be entered again.",
    remedy: "Set a backup key; see docs/guides/BACKUPS.md. To see the current setting:",
    command: "muster config get database.backup_encryption_key_file",
  },
};

/**
 * Reports what a recovery after the loss of all hosts would lack: the registry and its keys according to the leader,
 * which stores them, and the data whose hosts keep its backups.
 */
export function backupGapIssues(context: IssueContext): DetectedIssue[] {
  const reported = [...context.registry.members.keys()].flatMap((peer) => hostIssuesAt(context, peer));
  const gap = reported.find(({ kind, of }) => kind === "backup_gap" && Object.hasOwn(TEXTS, of));
  const ofLeader = gap && TEXTS[gap.of as BackupGap];
  const data = formatNameList(dataBackedUpOnHosts(context));
  const ofData =
    data === "" ? undefined : { ...TEXTS.on_hosts, ...describeData(data, gap?.of === "on_hosts") };
  const texts = ofData?.kind === ofLeader?.kind ? [ofData] : [ofData, ofLeader];
  return texts.flatMap((text) =>
    text === undefined ? [] : [{ subject: "", hosts: [], since: null, ...text }],
  );
}

/** Reports the hosts that cannot use the backup store, before a backup or a restore fails there. */
export function missingKeyIssues({ registry, membership }: IssueContext): DetectedIssue[] {
  const hosts = membersByUid(registry).flatMap(({ peer, name }) => {
    const view = membership.view(peer);
    return isAliveOrSuspect(view) && view.report?.backupStore?.lacksKeys ? [name] : [];
  });
  if (hosts.length === 0) return [];
  return [
    {
      kind: "backup_keys_missing",
      subject: "",
      hosts,
      since: null,
      summary: `The key files of the backup store are missing or unreadable on ${formatNameList(hosts)}`,
      meaning: "Such a host cannot list, make or restore backups.",
      remedy:
        "Copy the files from another host, make them readable by the user muster, and install `age`. To see their paths:",
      command: "muster config get database.backup_s3_key_file database.backup_encryption_key_file",
    },
  ];
}

function describeData(names: string, isAll: boolean): Pick<Text, "summary" | "meaning"> {
  return {
    summary: `${isAll ? TEXTS.on_hosts.summary : "Some backups do not leave the cluster's hosts"}: ${names}`,
    meaning: `Each backup is lost with the host that took it.${isAll ? ` ${TEXTS.on_hosts.meaning}` : ""}`,
  };
}
