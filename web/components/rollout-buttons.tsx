import { nativeRequest } from "#shared/contract/native-request.ts";
import type { ScalingGroupDetail } from "#shared/contract/scaling-groups.ts";

import { Action, withLossPreview } from "./action-button.tsx";
import {
  imageChoicesOf,
  ImageField,
  imageLabel,
  imageNameOf,
  ResourceFields,
  useImages,
  workloadOf,
} from "./workload-fields.tsx";

/** Rolls out a new version of a scaling group, restarts it, or undoes the last rollout. */
export function RolloutButtons({ group }: { readonly group: ScalingGroupDetail }) {
  const { id, name, image, previous_image: previous, instances, spec } = group;
  const isOwn = (one: string): number => Number(imageNameOf(one) === imageNameOf(image));
  // The newest version of the group's own image comes first, and so is preselected.
  const choices = imageChoicesOf(useImages().value).toSorted((a, b) => isOwn(b.id) - isOwn(a.id));
  const other = instances.find((one) => one.image !== null && one.image !== image)?.image;
  // A rollback ends a running rollout, finishes undoing a stopped one, or else returns to the release before.
  const target = group.status === "updating" ? (other ?? image) : other ? image : previous;
  return (
    <>
      {target !== null && (
        <Action
          label="Roll back"
          needs="admin"
          ask={`Roll back ${name}?`}
          {...withLossPreview(() => nativeRequest("POST /elastic-clusters/:id/rollback", { id }))}
          done={`${name} is rolled back`}
        >
          <p>
            The instances return in batches to {imageLabel(target)}, with the memory, vCPUs and variables from
            before the last rollout.
          </p>
        </Action>
      )}
      <Action
        label="Restart"
        needs="operator"
        ask={`Restart ${name}?`}
        {...withLossPreview(() => nativeRequest("POST /elastic-clusters/:id/restart", { id }))}
        done={`${name} is restarted`}
      >
        <p>The instances restart in batches, with the current secrets and database passwords.</p>
      </Action>
      {choices.length > 0 && (
        <Action
          label="Roll out"
          kind="primary"
          needs="admin"
          ask={`Roll out a new version of ${name}`}
          {...withLossPreview((values) =>
            nativeRequest("PATCH /elastic-clusters/:id", { id, body: workloadOf(values, spec["env"] ?? {}) }),
          )}
          done={`${name} is rolled out`}
        >
          <p>The instances are replaced in batches. If a new one fails, the rollout is undone.</p>
          <ImageField choices={choices} />
          <ResourceFields placeholder="Unchanged" />
        </Action>
      )}
    </>
  );
}
