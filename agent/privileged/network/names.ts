/** The names of one agent's devices and nftables tables. */
export interface NetworkNames {
  readonly table: string;
  /** What precedes the names of the devices. */
  readonly prefix: string;
  readonly tunnel: string;
  /** What precedes the number of a container's device. */
  readonly container: string;
  /** A veth pair that returns a packet to the host as if it had just arrived; see `reflectingChains`. */
  readonly reflector: { readonly out: string; readonly in: string };
}

/** @param tag Three digits that separate several agents on one machine, or empty. */
export function namesOf(tag: string): NetworkNames {
  const prefix = `muster-${tag}`;
  return {
    table: `muster${tag}`,
    prefix,
    tunnel: `${prefix}wg`,
    container: `${prefix}c`,
    reflector: { out: `${prefix}out`, in: `${prefix}in` },
  };
}

/** Bits of a packet's mark. Docker, Kubernetes, Tailscale and ufw use others. */
export const MARKS = {
  /** The table has seen the packet. Without the bit, the guard in reconciler.sh drops it. */
  checked: "0x01000000",
  /** The packet's connection came through the tunnel, so its replies return there. */
  tunnel: "0x02000000",
};
