/** Elections are rare, so a host that wins this many in a row needs an operator's attention. */
const ATTEMPTS_MAX = 3;

interface Requests {
  readonly isLeader: () => Promise<boolean>;
  readonly transferLeadership: () => Promise<unknown>;
  readonly setDrainedRole: () => Promise<unknown>;
}

/** Marks a host as drained. That is refused for the leader, and the host can win an election between two requests. */
export async function markDrained({ isLeader, transferLeadership, setDrainedRole }: Requests): Promise<void> {
  for (let attempt = 1; ; attempt += 1) {
    if (await isLeader()) await transferLeadership();
    try {
      await setDrainedRole();
      return;
    } catch (error) {
      if (attempt === ATTEMPTS_MAX || !(await isLeader())) throw error;
    }
  }
}
