import type { IssueList } from "#shared/contract/issues-and-diagnostics.ts";
import { pause } from "#test/faults/netns/load-generator.ts";
import { AUTH, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

import type { DatabaseFaultHarness } from "./harness.ts";
import { checkStatus, type Probe, type StatusSample, type StatusVerdict } from "./status-check.ts";

const INTERVAL_MS = 400;
const REQUEST_TIMEOUT_MS = 1000;
/** Time allowed, after the last fault, for everything to work for as long as the check requires. */
const CALM_TIMEOUT_MS = 150_000;

const RECENT_SAMPLES = 60;
/** Allows for one missed lease renewal on a busy machine. */
const SERVICE_GAP_MS_MAX = 4000;
/** The applications that must not run twice, and so stop without a quorum. */
const FENCED: ReadonlySet<string> = new Set(["site", "worker"]);

/** Records what every agent's status says, next to what the clients of databases, applications and agents get. */
export class StatusWatch implements AsyncDisposable {
  readonly #world: DatabaseFaultHarness;
  readonly #samples: StatusSample[] = [];
  readonly #probes: Probe[] = [];
  readonly #loops: Promise<void>[] = [];
  readonly #abort = new AbortController();
  readonly #startMs = Date.now();

  constructor(world: DatabaseFaultHarness) {
    this.#world = world;
    for (const [subject, successesMs] of Object.entries(world.applications.successesMs))
      this.#probes.push({ subject, successesMs });
    for (const host of world.hosts) {
      const { agent } = host;
      const successesMs: number[] = [];
      this.#probes.push({ subject: null, successesMs });
      this.#repeat(async () => {
        if ((await acceptsChange(agent)) && host.hasFreeDisk) successesMs.push(Date.now());
      });
      this.#repeat(() => this.#sample(agent));
    }
  }

  /** Checks all samples, once everything works. */
  async check(): Promise<StatusVerdict> {
    await this.untilCalm();
    await this[Symbol.asyncDispose]();
    return checkStatus(this.#allProbes(), this.#samples, this.#startMs);
  }

  /** Throws unless every client of a database or of the unfenced group was served from `fromMs` until now. */
  requireService(fromMs: number, during: string): void {
    for (const { subject, successesMs } of this.#allProbes()) {
      if (subject === null || FENCED.has(subject)) continue;
      const timesMs = [fromMs, ...successesMs.filter((ms) => ms >= fromMs), Date.now()];
      const gapMs = Math.max(...timesMs.map((ms, i) => ms - (timesMs[i - 1] ?? ms)));
      this.#world.record(`${subject}: the longest gap in service was ${gapMs} ms`);
      if (gapMs > SERVICE_GAP_MS_MAX)
        throw new Error(`${subject} did not serve for ${gapMs} ms during ${during}`);
    }
  }

  /** Waits until everything has worked for long enough that nothing may be critical. */
  async untilCalm(): Promise<void> {
    const healedMs = Date.now();
    // Checking all samples would block the probes.
    const isCalm = (): boolean =>
      checkStatus(this.#allProbes(), this.#samples.slice(-RECENT_SAMPLES), healedMs).calm >=
      2 * this.#world.agents.length;
    while (!isCalm()) {
      if (Date.now() - healedMs > CALM_TIMEOUT_MS) throw new Error(`not all probes recover: ${this.#ages()}`);
      await pause(1000);
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#abort.abort();
    await Promise.all(this.#loops);
  }

  #ages(): string {
    return this.#allProbes()
      .map(
        ({ subject, successesMs }) =>
          `${subject ?? "agent"} ${Date.now() - (successesMs.at(-1) ?? 0)} ms ago`,
      )
      .join(", ");
  }

  #allProbes(): Probe[] {
    const { sets, agents } = this.#world;
    const writers = [...sets.values()].flatMap((set) =>
      agents.map(({ name }) => ({
        subject: this.#world.nameOf(set),
        successesMs: set.acknowledged.filter(({ key }) => key.startsWith(`${name} `)).map(({ toMs }) => toMs),
      })),
    );
    return [...writers, ...this.#probes];
  }

  async #sample(agent: AgentProcess): Promise<void> {
    const fromMs = Date.now();
    const { status, json } = await agent.call("/muster/v1/issues", {
      auth: AUTH,
      timeoutMs: REQUEST_TIMEOUT_MS,
    });
    if (status !== 200) return;
    const { issues } = json as IssueList;
    const kindsOf = (sample?: Pick<StatusSample, "issues">): string =>
      (sample?.issues ?? []).flatMap((one) => (one.severity === "critical" ? [one.summary] : [])).join("; ");
    const before = this.#samples.findLast((one) => one.agent === agent.name);
    if (kindsOf({ issues }) !== kindsOf(before))
      this.#world.record(`status on ${agent.name}: ${kindsOf({ issues }) || "nothing critical"}`);
    this.#samples.push({ agent: agent.name, fromMs, toMs: Date.now(), issues });
  }

  #repeat(step: () => Promise<void>): void {
    const loop = async (): Promise<void> => {
      while (!this.#abort.signal.aborted) {
        await step().catch(() => {}); // A failed request leaves a gap in the record.
        await pause(INTERVAL_MS);
      }
    };
    this.#loops.push(loop());
  }
}

async function acceptsChange(agent: AgentProcess): Promise<boolean> {
  const body = { settings: { automatic_failover: true } };
  const request = { method: "PATCH", auth: AUTH, timeoutMs: REQUEST_TIMEOUT_MS, body };
  return (await agent.call("/muster/v1/cluster", request)).status === 200;
}
