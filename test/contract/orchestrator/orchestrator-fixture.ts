import { QueuedLoginThrottle } from "#agent/credentials/login-throttle.ts";
import { joinProofs } from "#agent/credentials/join-proofs.ts";
import { LoginKey } from "#agent/credentials/database-login-cipher.ts";
import { LoginEncryption } from "#agent/credentials/database-login-keyring.ts";
import type { InjectOptions } from "fastify";

import type { FoundBackup } from "#agent/ports/database-backups.ts";
import { EngineStatusCollector } from "#agent/api/engine-status-collector.ts";
import type { ApiDeps, Queries } from "#agent/api/ports.ts";
import type { Metrics } from "#agent/ports/metrics.ts";
import type { EngineCfg, EngineOptionsError } from "#agent/ports/database-engines.ts";
import type { BootstrapState } from "#shared/cluster/bootstrap/state-machine.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { epochMs } from "#shared/lib/time.ts";
import type { EngineStatus } from "#shared/model/engine-status.ts";
import { TestRestApi } from "#test/support/clients/test-rest-api.ts";
import { FakeBootstrap } from "#test/support/fakes/fake-bootstrap.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakePasswords } from "#test/support/fakes/fake-passwords.ts";
import { basic } from "#test/support/clients/http-client.ts";
import { commandsOver, LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { DIAGNOSTICS_STUB } from "#test/support/fakes/diagnostics-stub.ts";
import { NO_SERVICES } from "#test/support/fakes/services-stub.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { SETTINGS_STUB } from "#test/support/fakes/settings-stub.ts";
import { IMAGES_AND_SECRETS_STUB } from "#test/support/fakes/images-and-secrets-stub.ts";

const ADMIN = basic("admin@example.com:secret");
/** The orchestrator API does not use metrics. */
const NOOP_METRICS: Metrics = {
  contentType: "text/plain",
  render: () => Promise.resolve(""),
  recordRequest: () => undefined,
};
const VIEWER = basic("viewer:secret");

export interface OrchestratorResponse {
  readonly status: number;
  readonly text: string;
  // oxlint-disable-next-line typescript/no-explicit-any -- tests read the wire form freely
  readonly json: any;
  readonly headers: Readonly<Record<string, unknown>>;
}

/** The real API server and reducers on a single-node registry with members `tnt1`, `tnt2` and `tnt3`. */
export class OrchestratorFixture {
  readonly registry = new LocalRegistry();
  readonly clock = new FakeClock();
  readonly log = new RecordingLog();
  /** Key that encrypts database logins. */
  readonly loginKey = LoginKey.generate();
  /** Login encryption keys available to this agent. */
  readonly loginKeys = new Map([[this.loginKey.id, this.loginKey]]);
  readonly logins = new LoginEncryption({
    registry: this.registry,
    files: { keys: this.loginKeys, onAdded: () => new DisposableStack() },
    exchange: { isLost: () => false, requestKey: () => undefined },
    clock: this.clock,
  });
  readonly bootstrap = new FakeBootstrap({ at: epochMs(0) });
  /** Members that can be reached. */
  readonly alive = new Set(["peer-1", "peer-2"]);
  /** Database statuses by peer id. Null simulates a host that never responds. */
  readonly databases = new Map<string, readonly EngineStatus[] | null>();
  readonly #passwords = new FakePasswords();
  readonly #app = new TestRestApi(
    {
      ...this.#deps(),
      passwords: this.#passwords,
      tokens: joinProofs().tokens,
      loginThrottle: new QueuedLoginThrottle(this),
      services: NO_SERVICES,
      issues: { list: () => [] },
      diagnostics: DIAGNOSTICS_STUB,
      settings: SETTINGS_STUB,
      ...IMAGES_AND_SECRETS_STUB,
      incarnation: () => 1,
      packBackup: () => Promise.reject(new Error("nobody asks for a backup here")),
      metrics: NOOP_METRICS,
    },
    { bootstrapAllowFrom: [] },
  );

  static async start(): Promise<OrchestratorFixture> {
    const orchestrator = new OrchestratorFixture();
    const { registry } = orchestrator;
    await registry.submit(makeCluster(), { by: "agent" });
    for (const n of [2, 3])
      await registry.submit({ type: "member.add", member: makeMember(n) }, { by: "agent" });
    const createdAt = epochMs(0);
    for (const [uid, name, role] of [
      [1, "admin@example.com", "admin"],
      [2, "viewer", "viewer"],
    ] as const) {
      const verifier = orchestrator.#passwords.verifier("secret");
      registry.state.users.set(name, {
        uid,
        name,
        role,
        verifier,
        createdAt,
        passwordAt: createdAt,
        displayName: "",
        emailAlerts: false,
      });
    }
    orchestrator.bootstrap.uid = 1;
    orchestrator.bootstrap.state = completed();
    await registry.submit(
      { type: "login_key.use", id: orchestrator.loginKey.id, instead_of: null, as_of: 0 },
      { by: "agent" },
    );
    await orchestrator.#app.ready(["orchestrator"]);
    return orchestrator;
  }

  /** Database backups, each with a host that can access it. */
  backups: readonly FoundBackup[] = [];
  /** Live hosts that do not respond to backup queries. */
  readonly unresponsiveBackupPeers = new Set<string>();

  /** Sends a request as curl does: a JSON body with a form Content-Type. A string body is sent verbatim. */
  async call(
    method: NonNullable<InjectOptions["method"]>,
    path: string,
    body?: unknown,
    headers: object = {},
  ): Promise<OrchestratorResponse> {
    const given = { authorization: ADMIN, "content-type": "application/x-www-form-urlencoded", ...headers };
    const payload = typeof body === "string" ? body : body === undefined ? undefined : JSON.stringify(body);
    const response = await this.#app.inject({
      method,
      url: path,
      headers: Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined)) as Record<
        string,
        string
      >,
      ...(payload !== undefined && { payload }),
    });
    const text = response.payload;
    return {
      status: response.statusCode,
      text,
      json: text === "" ? undefined : (JSON.parse(text) as unknown),
      headers: response.headers,
    };
  }

  asViewer(
    method: NonNullable<InjectOptions["method"]>,
    path: string,
    body?: unknown,
  ): Promise<OrchestratorResponse> {
    return this.call(method, path, body, { authorization: VIEWER });
  }

  async close(): Promise<void> {
    await this.#app.close();
  }

  async #report(peer: string): Promise<readonly EngineStatus[]> {
    const statuses = this.databases.get(peer);
    if (statuses === undefined) throw new AppError("peer_unreachable", { peer });
    return statuses ?? new Promise(() => undefined);
  }

  async #validateConfigs(peer: string, cfgs: readonly EngineCfg[]): Promise<readonly EngineOptionsError[]> {
    if (!this.alive.has(peer)) throw new AppError("peer_unreachable", { peer });
    return cfgs
      .filter(({ cfg }) => "bogus" in cfg)
      .map(({ uuid }) => ({ uuid, reason: "bogus: there is no such option" }));
  }

  #deps(): ApiDeps {
    const { registry, bootstrap, clock, log } = this;
    const absent = (what: string) => (): never => {
      throw new Error(`this dialect has no use for ${what}`);
    };
    const queries: Queries = {
      registry: registry.state,
      bootstrap,
      inventory: {
        current: absent("inventory"),
        refresh: absent("inventory"),
        onChange: absent("inventory"),
        setPaths: absent("inventory"),
        paths: absent("inventory"),
      },
      membership: {
        view: () => ({ report: null }) as never,
        isAlive: (peer) => this.alive.has(peer),
        self: absent("membership"),
        publish: absent("membership"),
        onChange: absent("membership"),
      },
      agent: {
        peer: "peer-1",
        uuid: "uuid-1",
        name: "tnt1.public.i",
        softwareVersion: "0.1.0",
        apiUrls: [],
        meshAddrs: [],
      },
      status: () => registry.status(),
      logins: this.logins,
      split: () => null,
      engines: new EngineStatusCollector({
        reports: {
          of: (peer) => this.#report(peer),
          validate: (peer, cfgs) => this.#validateConfigs(peer, cfgs),
        },
        clock,
      }),
      databaseBackups: {
        flushLog: async () => null,
        of: async (peers) => this.backups.filter(({ peer }) => peers.includes(peer)),
        survey: async (peers) => ({
          backups: this.backups.filter(
            ({ peer }) => peers.includes(peer) && !this.unresponsiveBackupPeers.has(peer),
          ),
          silent: peers.filter((peer) => this.unresponsiveBackupPeers.has(peer)),
        }),
        statuses: new Map(),
      },
    };
    return { commands: commandsOver(registry, this.logins), queries, registry, bootstrap, clock, log };
  }
}

function completed(): BootstrapState {
  return {
    name: "completed",
    action: "create_cluster",
    attempt: 1,
    startedAt: epochMs(0),
    endedAt: epochMs(0),
  };
}
