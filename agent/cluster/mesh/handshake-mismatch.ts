import { isTooOld } from "#shared/lib/oldest-peer.ts";
import type { ByeReason, WireHello } from "./wire-protocol.ts";

export function helloMismatch(ours: WireHello, theirs: WireHello): ByeReason | null {
  if (ours.protocol !== theirs.protocol) return "other_protocol";
  if (ours.cluster_id !== theirs.cluster_id) return "other_cluster";
  if (ours.incarnation !== theirs.incarnation) return "other_incarnation";
  if (ours.lineage !== theirs.lineage) return "other_lineage";
  return isTooOld(theirs.software) ? "too_old" : null;
}
