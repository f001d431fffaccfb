// oxlint-disable-next-line no-restricted-imports -- changes files that the agent has just written
import { chmod } from "node:fs/promises";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";

import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import {
  renewedIdentity,
  trustAnchorOf,
  type IdentityDeps,
  type TlsIdentity,
} from "#agent/databases/engines/tls-identity.ts";
import type { DesiredEngineState } from "#shared/databases/desired-state.ts";
import type { RedisContext } from "./driver-context-type.ts";
import type { RedisStateFile } from "./local-state.ts";
import type { Options } from "./options.ts";
import { primaryOf } from "./parse-info.ts";
import { DEFAULT_USER } from "#shared/databases/proxy-user-variants.ts";

interface Deps extends IdentityDeps {
  readonly localState: RedisStateFile;
}

type ReplicaSet = DesiredEngineState["replicaSet"];

/** Switches the port of a running Redis between plaintext and TLS with a certificate from the cluster's CA. */
export class ClusterTls {
  readonly #deps: Deps;
  readonly #port: string;
  readonly #identityFile: string;
  readonly #caFile: string;
  /** The certificate and CAs that this agent run has had Redis load. */
  #loaded: TlsIdentity | null = null;

  /** @param directory The agent's directory for the database, which only the agent and Redis can enter. */
  constructor(deps: Deps, { directory, port }: { readonly directory: string; readonly port: number }) {
    this.#deps = deps;
    this.#port = String(port);
    this.#identityFile = join(directory, "tls.pem");
    this.#caFile = join(directory, "tls-ca.pem");
  }

  get #options(): Options {
    const [own, ca] = [this.#identityFile, this.#caFile];
    return { "tls-cert-file": own, "tls-key-file": own, "tls-ca-cert-file": ca, "tls-auth-clients": "no" };
  }

  /** Returns the options for Redis's command line. They override its config file, which may be from before a switch. */
  async startOptions(): Promise<Options> {
    const { usesTls } = await this.#deps.localState.read();
    if (!usesTls) return {};
    await this.#writeFiles();
    return { ...this.#options, port: "0", "tls-port": this.#port };
  }

  /** Obtains a certificate if there is none, it is due, or the cluster has another CA. */
  async renew(set: ReplicaSet): Promise<void> {
    if (set?.tls === undefined) return;
    const { localState } = this.#deps;
    const { tlsIdentity: current } = await localState.read();
    const tlsIdentity = await renewedIdentity(this.#deps, set.tls, current);
    if (tlsIdentity !== current) await localState.change({ tlsIdentity });
  }

  /** Applies a replica set's TLS setting. Returns the names of the changed options. */
  async apply(database: RedisContext, set: ReplicaSet): Promise<readonly string[]> {
    const { redis, localState } = database;
    const { tlsIdentity, usesTls, isSwitchingTls } = await localState.read();
    const isDesired = set?.tls !== undefined;
    if (!isDesired && tlsIdentity === null) return [];
    const isOn = (await redis.options(["tls-port"]))["tls-port"] !== "0";
    if (isDesired && (!isOn || !isDeepStrictEqual(this.#loaded, tlsIdentity))) {
      await this.#writeFiles();
      // Each of these makes a Redis with TLS reload its files.
      for (const [name, value] of Object.entries(this.#options)) await redis.setOption(name, value);
      this.#loaded = tlsIdentity;
    }
    if (isOn !== isDesired) await this.#switchPort(database, isDesired);
    if (isOn !== isDesired || usesTls !== isDesired || isSwitchingTls)
      await localState.change({ usesTls: isDesired, isSwitchingTls: false });
    const replication = isDesired && set.source === undefined ? "yes" : "no";
    if ((await redis.options(["tls-replication"]))["tls-replication"] !== replication)
      await redis.setOption("tls-replication", replication);
    if (isOn === isDesired) return [];
    // Redis keeps the connections of its former port. A TLS handshake with a plaintext port hangs, on both ends.
    for (const name of new Set([DEFAULT_USER, ...(await localState.read()).users]))
      await redis.disconnectWithReplicas(name);
    const info = await redis.info();
    const primary = primaryOf(info);
    if (primary !== null && info.get("master_link_status") !== "up") await redis.reconnectTo(primary);
    return ["tls-port"];
  }

  async #switchPort({ redis, localState }: RedisContext, toTls: boolean): Promise<void> {
    // This loads the files, so that a fault in them is found while the port is still open.
    if (toTls) await redis.setOption("tls-replication", "yes");
    await localState.change({ usesTls: false, isSwitchingTls: true });
    const [from, to] = toTls ? ["port", "tls-port"] : ["tls-port", "port"];
    await Promise.all([redis.setOption(from, "0"), redis.setOption(to, this.#port)]);
  }

  async #writeFiles(): Promise<void> {
    const { tlsIdentity } = await this.#deps.localState.read();
    if (tlsIdentity === null) return;
    for (const [path, text] of [
      [this.#identityFile, tlsIdentity.pem],
      [this.#caFile, trustAnchorOf(tlsIdentity)],
    ] as const) {
      await writeFileAtomic(path, text, 0o600);
      // Redis may have a user of its own. The directory keeps everyone else out.
      await chmod(path, 0o644);
    }
  }
}
