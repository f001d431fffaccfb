import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import type { InjectOptions } from "fastify";

import { registryCheckHandler } from "#agent/jobs/registry-integrity-task.ts";
import { HostTasks } from "#agent/jobs/host-task-dispatcher.ts";
import { lvmTaskHandlers } from "#agent/jobs/lvm-task-handlers.ts";
import type { RestApiDeps } from "#agent/api/rest-api.ts";
import { GanetiUsers } from "#agent/credentials/ganeti-users.ts";
import type { HostReport } from "#agent/ports/membership.ts";
import { basic, FakeApi, seedFacts } from "#test/support/fakes/fake-api.ts";
import type { HostFacts } from "#shared/model/host-facts.ts";
import { nextJobTransition } from "#shared/registry/queries/jobs.ts";
import { FakeInstanceHost } from "#test/support/instances/fake-instance-host.ts";
import { startPlanner } from "#test/support/fakes/start-planner.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { startGroupController } from "#test/support/fakes/start-group-controller.ts";
import type { HostInstances } from "#shared/model/instance-reports.ts";

/** A request to a real three-node Ganeti 3.0.2 and its response. `<…>` matches any value of that type. */
export interface Recording {
  readonly name: string;
  readonly method: NonNullable<InjectOptions["method"]>;
  readonly path: string;
  readonly user: string | null;
  readonly body?: unknown;
  /** Raw request body, for payloads that are not JSON or have another content type. */
  readonly raw?: string;
  readonly type?: string | null;
  readonly status: number;
  readonly answer: unknown;
  /** Final state of the job that the request created. */
  readonly job?: JobRecording;
}

interface JobRecording {
  readonly status: string;
  readonly summary: readonly string[];
  readonly ops: readonly unknown[];
  readonly opresult: readonly unknown[];
}

/** The recordings in their original order; each depends on the state left by earlier ones. */
export const RECORDINGS: readonly Recording[] = readFileSync(
  new URL("recorded.jsonl", import.meta.url),
  "utf8",
)
  .trimEnd()
  .split("\n")
  .map((line) => JSON.parse(line) as Recording);

/** Users file of the recorded cluster, with test passwords. */
const USERS = `# Users
writer pw write
reader	pw
readopt {cleartext}pw read
multi pw read,write
hashed {HA1}58936e3b2c230725ca0d709d55004948 write
lower {ha1}5E8BAD43F47E6C85FED2CA463098A1B3
`;

/** Instance operating systems that the test hosts offer. */
const IMAGES = ["dummy+one", "dummy+two"].map((name) => ({ name, kind: "fake" as const }));

type MoreDeps = Partial<Pick<RestApiDeps, "consoles" | "imageFiles" | "outdated" | "secrets" | "usages">>;

export interface GanetiResponse {
  readonly status: number;
  readonly text: string;
  readonly answer: unknown;
  readonly headers: Readonly<Record<string, unknown>>;
}

/** The real API server on a cluster like the recorded one: three live nodes, the first being leader. */
export class GanetiCluster implements AsyncDisposable {
  /** Temporary directory, which is also the hosts' search path for lvm2 programs. */
  readonly directory = mkdtempSync(join(tmpdir(), "muster-ganeti-"));
  readonly usersFile = join(this.directory, "users");
  readonly log = new RecordingLog();
  readonly api: FakeApi;

  readonly #hosts: HostTasks[] = [];

  private constructor(more: MoreDeps) {
    const ganetiUsers = new GanetiUsers({ log: this.log }, { path: this.usersFile });
    this.api = new FakeApi({}, { ganetiUsers, ...more });
  }

  /** @param offer What the hosts report besides their fake images. */
  static async start(more: MoreDeps = {}, offer: Partial<HostInstances> = {}): Promise<GanetiCluster> {
    const cluster = new GanetiCluster(more);
    const { api } = cluster;
    writeFileSync(cluster.usersFile, USERS);
    const { registry, membership } = api;
    await api.createCluster({ name: "cluster.gnt.test", host: "node1.gnt.test" });
    for (const n of [2, 3]) {
      const peer = await api.addMember(`12D3KooWnode${n}`, `node${n}.gnt.test`);
      await registry.submit({ type: "member.activate", peer }, { by: "agent" });
    }
    for (const { peer, name, uid, api_urls, mesh_addrs } of registry.state.members.values()) {
      await registry.submit({ type: "member.configure", peer, addr: `10.77.0.${uid}` }, { by: "agent" });
      const baseReport = {
        peer,
        name,
        facts: factsWithCapacity(uid === 3 ? 4 : 2),
        apiUrls: api_urls,
        meshAddrs: mesh_addrs,
      };
      // Dead hosts send no reports.
      const onReport = (report: HostReport): void => {
        if (membership.view(report.peer).liveness !== "dead")
          membership.receive({
            ...report,
            ...(report.instances && { instances: { ...report.instances, ...offer } }),
          });
      };
      const instances = new FakeInstanceHost({ registry, onReport }, baseReport, IMAGES);
      const { clock } = api;
      const handlers = [
        registryCheckHandler({ registry }),
        ...lvmTaskHandlers({ paths: [cluster.directory] }),
        ...instances.works,
      ];
      const host = new HostTasks({ registry, clock, log: cluster.log }, { self: peer, handlers });
      host.start();
      cluster.#hosts.push(host);
    }
    // Emulate the leader by planning and advancing jobs.
    startPlanner(api);
    startGroupController(api);
    registry.onChange(() => {
      if (nextJobTransition(registry.state) !== null)
        void registry.submit({ type: "job.advance" }, { by: "agent" });
    });
    return cluster;
  }

  /** Sends a request as a Ganeti client would. The content type defaults to JSON. */
  async request({
    method,
    path,
    user,
    ...sent
  }: Omit<Recording, "name" | "status" | "answer">): Promise<GanetiResponse> {
    const payload = sent.raw ?? (sent.body === undefined ? undefined : JSON.stringify(sent.body));
    const type = sent.type === undefined ? "application/json" : sent.type;
    const isWrong = user?.endsWith(" (wrong password)") === true;
    const login = user === null ? {} : basic(user.replace(" (wrong password)", ""), isWrong ? "no" : "pw");
    const response = await this.api.app.inject({
      method,
      url: path,
      headers: { ...login, ...(type === null ? {} : { "content-type": type }) },
      remoteAddress: "10.0.0.1",
      ...(payload === undefined ? {} : { payload }),
    });
    const { payload: text, headers, statusCode: status } = response;
    return { status, text, headers, answer: text === "" ? null : (JSON.parse(text) as unknown) };
  }

  /** Waits for a job to finish and returns it. */
  async job(id: unknown): Promise<GanetiResponse> {
    const waitRequest = { method: "GET", path: `/2/jobs/${String(id)}/wait`, user: "writer" } as const;
    const isOver = (reply: GanetiResponse): boolean => !/running|waiting|queued/.test(reply.text);
    for (let seen: unknown = null; ;) {
      const reply = await this.request({
        ...waitRequest,
        body: { fields: ["status"], previous_job_info: seen },
      });
      if (isOver(reply))
        return this.request({ method: "GET", path: `/2/jobs/${String(id)}`, user: "writer" });
      seen = (reply.answer as { readonly job_info: unknown }).job_info;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const host of this.#hosts) await host[Symbol.asyncDispose]();
    await this.api[Symbol.asyncDispose]();
    rmSync(this.directory, { recursive: true });
  }
}

/** Returns host facts with capacity for a few instances. As in the recording, node 3 gets the most. */
function factsWithCapacity(cores: number): HostFacts {
  const { live, static: fixed, ...facts } = seedFacts();
  const storage = live.storage.map((one) => ({ ...one, free: one.size }));
  return {
    ...facts,
    static: { ...fixed, cpu: { ...fixed.cpu, cores } },
    live: { ...live, memory_free: 8 * 1024 ** 3, storage },
  };
}

/** Returns whether a response matches a recording, in which `<…>` matches any value of that type. */
export function matchesRecording(found: unknown, recorded: unknown): boolean {
  if (recorded === "<any>") return found !== undefined;
  if (recorded === "<number>") return typeof found === "number";
  if (typeof recorded === "string" && recorded.includes("<uuid>")) {
    const pattern = recorded.split("<uuid>").map((part) => part.replaceAll(/[^\w ]/g, "\\$&"));
    return typeof found === "string" && new RegExp(`^${pattern.join("[0-9a-f-]{36}")}$`).test(found);
  }
  if (typeof recorded !== "object" || recorded === null) return found === recorded;
  if (typeof found !== "object" || found === null || Array.isArray(found) !== Array.isArray(recorded))
    return false;
  const keys = Object.keys(recorded);
  const own = found as Readonly<Record<string, unknown>>;
  if (Array.isArray(recorded) && Object.keys(own).length !== keys.length) return false;
  return keys.every((key) =>
    matchesRecording(own[key], (recorded as Readonly<Record<string, unknown>>)[key]),
  );
}
