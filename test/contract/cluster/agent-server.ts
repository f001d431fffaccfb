import { QueuedLoginThrottle } from "#agent/credentials/login-throttle.ts";
import { joinProofs } from "#agent/credentials/join-proofs.ts";
import { once } from "node:events";
import { request as httpRequest, type IncomingMessage } from "node:http";

import type { InjectOptions, LightMyRequestResponse } from "fastify";
import { Listeners } from "#agent/api/socket-listeners.ts";
import { epochMs } from "#shared/lib/time.ts";
import { TestRestApi } from "#test/support/clients/test-rest-api.ts";
import { PLAINTEXT_LOGINS } from "#test/support/fakes/plaintext-logins.ts";
import { seedFacts } from "#test/support/fakes/fake-api.ts";
import { FakeBootstrap } from "#test/support/fakes/fake-bootstrap.ts";
import { FakeInventory } from "#test/support/fakes/fake-inventory.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";
import { DIAGNOSTICS_STUB } from "#test/support/fakes/diagnostics-stub.ts";
import { NO_SERVICES } from "#test/support/fakes/services-stub.ts";
import { FakePasswords } from "#test/support/fakes/fake-passwords.ts";
import { basic } from "#test/support/clients/http-client.ts";
import { commandsOver } from "#test/support/fakes/in-memory-registry.ts";
import type { Host, RegistryCluster } from "#test/unit/agent/cluster/registry/registry-cluster-fixture.ts";
import { SETTINGS_STUB } from "#test/support/fakes/settings-stub.ts";
import { IMAGES_AND_SECRETS_STUB } from "#test/support/fakes/images-and-secrets-stub.ts";

const AUTHORIZATION = basic("admin@example.com:any");

/** Accepts every password, since authentication is not under test. */
class AnyPassword extends FakePasswords {
  override async verify(): Promise<boolean> {
    return true;
  }
}

/** The real API server on a real registry node. Both have the same lifetime, as in an agent process. */
export class AgentServer {
  readonly host: Host;
  readonly app: TestRestApi;
  readonly membership: FakeMembership;
  readonly #listeners: Listeners;
  readonly #replicas: RegistryCluster;

  constructor(replicas: RegistryCluster, host: Host) {
    this.host = host;
    this.#replicas = replicas;
    const { replica, log, peer } = host;
    this.membership = new FakeMembership(peer);
    const { clock } = replicas;
    const bootstrap = new FakeBootstrap({ at: epochMs(0) });
    bootstrap.uid = host.n;
    bootstrap.state = {
      name: "completed",
      action: "create_cluster",
      attempt: 1,
      startedAt: epochMs(0),
      endedAt: epochMs(0),
    };
    const agent = {
      peer,
      uuid: `uuid-${host.n}`,
      name: `tnt${host.n}.public.i`,
      softwareVersion: "0.1.0",
      apiUrls: [],
      meshAddrs: [],
    };
    const queries = {
      get registry() {
        return replica.state;
      },
      bootstrap,
      inventory: new FakeInventory(seedFacts()),
      membership: this.membership,
      agent,
      status: () => replica.status(),
      logins: PLAINTEXT_LOGINS,
      split: () => null,
    };
    this.app = new TestRestApi(
      {
        registry: replica,
        commands: commandsOver(replica),
        queries,
        bootstrap,
        passwords: new AnyPassword(),
        tokens: joinProofs().tokens,
        loginThrottle: new QueuedLoginThrottle({ clock }),
        clock,
        log,
        services: NO_SERVICES,
        issues: { list: () => [] },
        diagnostics: DIAGNOSTICS_STUB,
        settings: SETTINGS_STUB,
        ...IMAGES_AND_SECRETS_STUB,
        incarnation: () => 1,
        packBackup: () => Promise.reject(new Error("nobody asks for a backup here")),
        metrics: { contentType: "text/plain", render: async () => "", recordRequest: () => undefined },
      },
      { bootstrapAllowFrom: [] },
    );
    const listen = [{ type: "tcp", scheme: "http", address: "127.0.0.1", port: 0 }] as const;
    this.#listeners = new Listeners(
      { app: this.app, clock, log },
      { listen, tls: null, hostAddresses: () => [] },
    );
  }

  /** Opens a TCP port, which is needed for streams because `call` cannot read them. */
  async listen(): Promise<void> {
    await this.#listeners.start();
  }

  /** Closes the listeners and drops open connections without draining. */
  async close(): Promise<void> {
    await this.#replicas.wait(this.#listeners.close(0));
  }

  /** Sends a request and advances virtual time until the response arrives. */
  call(
    method: NonNullable<InjectOptions["method"]>,
    url: string,
    headers: object = {},
    body?: object,
  ): Promise<LightMyRequestResponse> {
    const options: InjectOptions = {
      method,
      url,
      headers: { authorization: AUTHORIZATION, ...headers },
      ...(body !== undefined && { payload: body }),
    };
    return this.#replicas.wait(Promise.resolve(this.app.inject(options)));
  }

  async stream(lastId: string | null): Promise<IncomingMessage> {
    const { port } = new URL(this.#listeners.urls[0] ?? "");
    const headers = { authorization: AUTHORIZATION, ...(lastId !== null && { "last-event-id": lastId }) };
    const sent = httpRequest({ host: "127.0.0.1", port, path: "/muster/v1/events", headers, agent: false });
    sent.end();
    const [response] = (await once(sent, "response")) as [IncomingMessage];
    response.on("error", () => undefined); // A dropped connection just ends the stream.
    return response;
  }
}
