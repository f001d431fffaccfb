import type { Scene } from "#shared/instances/scene.ts";
import { instanceViews, isRunning, type InstanceView } from "#shared/instances/views.ts";
import type { CommandOf } from "#shared/registry/commands.ts";
import type { ElasticNode } from "#shared/registry/records/elastic-node.ts";
import { foundBad, foundWell } from "./plans/clusters.ts";

/** A restarted instance must be seen running for this long, since earlier reports may be of the old process. */
const STEADY_MS = 1500;
/** A non-running instance counts as failed after this long, although its host may still be retrying. */
const FAILED_MS = 3000;
/** Time after which a non-running node fails if its action was canceled or timed out. */
const ABANDONED_MS = 30_000;

/** An instance's state, reduced to what matters for its elastic node. */
type Sight = "runs" | "down" | "broken" | "unheard" | "gone";

/** The leader's latest observation of a node, and the monotonic time since which it has held. */
export interface Sighting {
  readonly what: string;
  readonly sinceMs: number;
}

interface Word {
  /** Whether the result may change through elapsed time alone. */
  readonly isOpen: boolean;
  readonly finished: CommandOf<"elasticnode.finished">["nodes"];
  readonly found: CommandOf<"elasticnode.found">["nodes"];
}

/**
 * Determines which elastic nodes have finished their pending work and which have changed status. The caller retains
 * `observations` between calls.
 *
 * @param live IDs of the actions in progress.
 */
export function lookAtNodes(
  scene: Scene,
  seen: Map<string, Sighting>,
  { nowMs, live }: { readonly nowMs: number; readonly live: ReadonlySet<string> },
): Word {
  const { elasticNodes } = scene.registry;
  for (const id of seen.keys()) if (!elasticNodes.has(id)) seen.delete(id);
  const views = new Map(instanceViews(scene).map((view) => [view.instance.uuid, view]));
  const finished: Word["finished"] = [];
  const found: Word["found"] = [];
  let isOpen = false;
  for (const node of elasticNodes.values()) {
    const view = views.get(node.instance);
    const sight = sightOf(view);
    const port = view?.report?.port;
    const answers = port === undefined ? {} : { port };
    const what = `${node.instance} ${node.work} ${node.action} ${sight}`;
    const known = seen.get(node.id);
    if (known?.what !== what) seen.set(node.id, { what, sinceMs: nowMs });
    const forMs = known?.what === what ? nowMs - known.sinceMs : 0;
    if (node.work !== null || node.status !== "active" || sight !== "runs") isOpen = true;
    if (node.work === null) {
      const news = foundOf(node, { sight, forMs, isWanted: view?.instance.wanted === "up" });
      const isMoved = sight === "runs" && port !== undefined && port !== node.port;
      if (news !== null && (news.status !== node.status || isMoved)) found.push({ ...news, ...answers });
      continue;
    }
    const failure = failureOf(node, {
      sight,
      forMs,
      why: view?.report?.why ?? "",
      isLive: live.has(node.action),
    });
    if (failure !== undefined) finished.push({ id: node.id, instance: node.instance, failure, ...answers });
  }
  return { finished, found, isOpen };
}

function sightOf(view: InstanceView | undefined): Sight {
  if (view === undefined) return "gone";
  if (isRunning(view) === true) return "runs";
  if (view.report === null) return "unheard";
  const { state } = view.report;
  return state === "failed" || state === "ended" ? "broken" : "down";
}

/** Returns why a node's work failed, null if it succeeded, or undefined if it is still in progress. */
function failureOf(
  { work, operation }: ElasticNode,
  {
    sight,
    forMs,
    why,
    isLive,
  }: Pick<Seen, "sight" | "forMs"> & { readonly why: string; readonly isLive: boolean },
): string | null | undefined {
  if (work === "delete") return sight === "gone" ? null : undefined;
  if (sight === "gone") return "Its instance was deleted.";
  if (operation === "stop") return sight === "runs" || sight === "unheard" ? undefined : null;
  const isSame = operation !== null && operation !== "recreate";
  if (sight === "runs" && (!isSame || forMs >= STEADY_MS)) return null;
  if (sight === "broken" && forMs >= FAILED_MS) return why === "" ? "It ended by itself." : why;
  if (sight !== "runs" && !isLive && forMs >= ABANDONED_MS) return "It does not run.";
  return undefined;
}

interface Seen {
  readonly sight: Sight;
  readonly forMs: number;
  readonly isWanted: boolean;
}

function foundOf({ id }: ElasticNode, { sight, forMs, isWanted }: Seen) {
  if (sight === "runs") return foundWell(id);
  if (forMs < FAILED_MS) return null;
  // A deliberately stopped instance is a warning, not an error.
  return foundBad(id, isWanted || sight === "gone" ? "error" : "warning");
}
