import type { Release } from "#shared/contract/releases.ts";
import type { ScalingGroupDetail } from "#shared/contract/scaling-groups.ts";
import { count, percent } from "#web/data/formatting.ts";

import { Card } from "./page-layout.tsx";

/** Shows how many of a scaling group's instances a rollout has replaced. */
export function RolloutProgress(props: {
  readonly group: ScalingGroupDetail;
  readonly releases: readonly Release[];
}) {
  const { rollout, size } = props.group;
  if (!rollout) return null;
  const { starting, outdated, failure, is_restart: isRestart } = rollout;
  const ready = Math.min(rollout.ready, size);
  const target = props.releases.find(({ status }) => status === (failure === null ? "rolling_out" : "live"));
  const release = target === undefined ? "a release" : `release ${target.number}`;
  const title =
    failure === null ? (isRestart ? "Restarting" : `Rolling out ${release}`) : `Returning to ${release}`;
  const widthOf = (instances: number) => ({ width: percent(size === 0 ? 0 : instances / size) });
  const summary = [
    `${ready} of ${count(size, "instance")} ready`,
    starting > 0 && `${starting} starting`,
    outdated > 0 && `${outdated} to ${isRestart ? "restart" : "replace"}`,
  ]
    .filter(Boolean)
    .join(" · ");
  return (
    <Card title={title} aside={summary}>
      <div
        class="progress"
        role="progressbar"
        aria-label="Rollout"
        aria-valuemax={size}
        aria-valuenow={ready}
        aria-valuetext={summary}
      >
        <i style={widthOf(ready)} />
        <i class="pending" style={widthOf(Math.min(starting, size - ready))} />
      </div>
      {failure !== null && <p class="note bad">The release has failed. {failure}</p>}
    </Card>
  );
}
