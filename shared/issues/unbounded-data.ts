import { formatNameList } from "#shared/lib/human-readable-format.ts";

import { hostIssuesAt, type DetectedIssue, type IssueContext } from "./rule-types.ts";

/** The leader reports the leftovers of all hosts. A former leader may still do so for a moment. */
export function unboundedDataIssues(context: IssueContext): DetectedIssue[] {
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
