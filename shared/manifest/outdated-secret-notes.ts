import { outdatedBy } from "#shared/scaling-groups/reconciler/node-states.ts";
import { outdatedSecretIssues } from "#shared/issues/outdated-secrets.ts";
import { groupNodeOf } from "#shared/registry/queries/scaling-groups.ts";
import { isReconciled } from "#shared/registry/queries/reconciled-groups.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Draft } from "./draft.ts";

/** Names the instances that will still run with a replaced secret or database password after a finished draft. */
export function outdatedSecretNotes(draft: Draft): string[] {
  return outdatedSecretIssues(draft.before, (instance) => keepsRunning(draft, instance)).map(
    ({ summary, command }) => `${summary}; run \`${command}\`.`,
  );
}

function keepsRunning({ state }: Draft, { uuid, started, restarted }: Instance): boolean {
  const after = state.instances.get(uuid);
  if (after?.wanted !== "up" || after.deleting) return false;
  if (after.started !== started || after.restarted !== restarted) return false;
  const node = groupNodeOf(state, uuid);
  const group = state.scalingGroups.get(node?.cluster ?? "");
  if (node === undefined || !isReconciled(group)) return true;
  // The draft holds only a reconciled group's spec, not what the reconciler will do about it.
  return (
    group.desired > 0 && (group.desiredState.rollout === null || outdatedBy(group, node, after) === null)
  );
}
