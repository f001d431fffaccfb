import type { SystemdHosts } from "./hosts.ts";

export const NAMES = ["h1", "h2", "h3"] as const;

/** Waits until each of the first `count` hosts reports `count` members alive. */
export async function untilAlive(hosts: SystemdHosts, count: number): Promise<void> {
  const script = `
    for _ in $(seq 300); do
      [ "$(muster members 2>/dev/null | grep -c ' alive ')" != ${count} ] || exit 0
      sleep 0.2
    done
    muster members || true
    journalctl --no-pager --unit=muster --lines=30
    exit 1`;
  await Promise.all(Array.from({ length: count }, (_, i) => hosts.run(`h${i + 1}`, script)));
}
