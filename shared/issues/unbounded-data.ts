import { formatNameList } from "#shared/lib/human-readable-format.ts";
import {
  IMAGE_RETENTION_SETTING,
  imageRetentionOf,
  UNUSED_VERSIONS_KEPT,
} from "#shared/registry/queries/image-retention.ts";

import { hostIssuesAt, type DetectedIssue, type IssueContext } from "./rule-types.ts";

/** Advises of what takes space until an operator removes it. */
export function unboundedDataIssues(context: IssueContext): DetectedIssue[] {
  return [...imageIssues(context), ...leftoverIssues(context)];
}

function imageIssues({ registry }: IssueContext): DetectedIssue[] {
  const { size } = registry.images;
  if (size === 0 || imageRetentionOf(registry) !== "undecided") return [];
  return [
    {
      kind: "images_never_expire",
      subject: "",
      hosts: [],
      since: null,
      summary: `Old image versions are never removed; the cluster has ${size === 1 ? "one version" : `${size} versions`}`,
      meaning: "Each release takes space on the hosts and in the backup store, until releases are refused.",
      remedy: `Remove versions from before 0.6 with \`muster images remove NAME --unused\`. To keep all later ones, set ${IMAGE_RETENTION_SETTING} to off. To keep only the ${UNUSED_VERSIONS_KEPT} newest unused ones of each image, and those that are needed:`,
      command: `muster config set ${IMAGE_RETENTION_SETTING}=on`,
    },
  ];
}

/** The leader reports the leftovers of all hosts. A former leader may still do so for a moment. */
function leftoverIssues(context: IssueContext): DetectedIssue[] {
  const reported = [...context.registry.members.keys()].flatMap((peer) => hostIssuesAt(context, peer));
  const byKind = new Map(reported.flatMap(({ kind, of, why }) => (kind === "leftovers" ? [[of, why]] : [])));
  if (byKind.size === 0) return [];
  return [
    {
      kind: "leftovers_take_space",
      subject: "",
      hosts: [],
      since: null,
      summary: `Leftovers take space: ${formatNameList([...byKind.values()])}`,
      meaning: "They never expire, because each may be the last copy of some data.",
      remedy: "Delete what you no longer need with `muster backup delete-leftovers ID`. To list them:",
      command: "muster backup leftovers",
    },
  ];
}
