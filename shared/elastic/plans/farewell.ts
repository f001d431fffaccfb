import { heardFrom } from "#shared/instances/scene.ts";
import type { StepWish } from "#shared/jobs/wish.ts";
import type { ElasticCluster } from "#shared/registry/records/elastic-cluster.ts";
import type { Hook } from "#shared/elastic/acting.ts";
import { commands, type Ask } from "./action.ts";

/** Name of the host task that notifies a webhook of nodes about to be removed. */
export const TELL = "elastic.tell";
/** Bounds on how long webhook delivery is retried. */
const TELL_S = { min: 10, max: 60 };

export interface TellParams {
  readonly cluster: string;
  readonly action: string;
}

/** Returns steps that hold nodes before removal until a client releases them or the hook times out. */
export function farewell(
  { scene, action, random }: Ask,
  { id }: Pick<ElasticCluster, "id">,
  {
    nodes,
    destroys,
    hook,
  }: { readonly nodes: readonly string[]; readonly destroys: boolean; readonly hook: Hook },
): readonly StepWish[] {
  const { url, timeoutS } = hook;
  const callers = [...scene.registry.members.keys()].filter((peer) => heardFrom(scene, peer) !== null);
  const params: TellParams = { cluster: id, action };
  const tell: StepWish = {
    do: "hosts",
    work: TELL,
    timeout_ms: Math.min(Math.max(timeoutS, TELL_S.min), TELL_S.max) * 1000,
    lenient: true,
    tasks: callers.length === 0 ? [] : [{ peer: random.pick(callers), params: { ...params } }],
  };
  return [
    commands({ type: "elasticcluster.hold", id, action, nodes: [...nodes], destroys }),
    ...(url === null || tell.tasks.length === 0 ? [] : [tell]),
    {
      do: "until",
      conditions: [{ topic: "elasticClusters", id, is: { field: "waiting", in: [0], or_gone: true } }],
      timeout_ms: Math.max(1, timeoutS * 1000),
      lenient: true,
    },
    commands({ type: "elasticcluster.let_go", id, action }),
  ];
}
