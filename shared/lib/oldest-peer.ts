import { isOlder } from "./compare-versions.ts";

/** The oldest version whose agents can run in one cluster with this one's. */
export const OLDEST_PEER_VERSION = "0.6.0";

/** What to do about a cluster with older agents. packaging/deb/preinst says the same. */
export const UPGRADE_STEP = `upgrade every host to ${OLDEST_PEER_VERSION} first, or stop muster on all hosts, upgrade them all, and start them`;

/** Takes the version that a running agent states. Its member record may be from before an upgrade. */
export function isTooOld(version: string): boolean {
  return isOlder(version, OLDEST_PEER_VERSION);
}
