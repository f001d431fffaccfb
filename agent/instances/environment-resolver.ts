import { isUtf8 } from "node:buffer";

import { listenerFor, listenersOn } from "#agent/host/supervision/listening-sockets.ts";
import { HostDelay } from "#agent/lib/host-delay.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Logins, Secrets } from "#agent/ports/database-logins.ts";
import type { InstanceNetwork } from "#agent/ports/network.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { proxyAccessOf, type ProxyAccess } from "#shared/databases/connection-url.ts";
import { hostInUrl } from "#shared/lib/host-in-url.ts";
import { maskedOutput } from "#shared/lib/mask-output.ts";
import { databasesIn, whyTooLarge, secretsIn, type Environment } from "#shared/model/instance-environment.ts";
import { OUTDATED_NAMES_MAX, type OutdatedSecrets } from "#shared/model/instance-reports.ts";
import { versionOf } from "#shared/registry/record-versions.ts";
import { secretContext } from "#shared/registry/records/secret.ts";
import { deliveryOf, gotAnother, type Delivery, type SecretValue } from "./drivers/delivered-secrets.ts";
import type { Provisions } from "./drivers/driver-interface.ts";
import { listeningOf } from "#shared/instances/listen-addresses.ts";
import { isIn } from "#shared/cluster/network/attachments.ts";
import { hasOwnNetwork } from "#shared/model/container-network.ts";
import { targetsOf } from "#shared/registry/queries/workload-references.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { databaseNamed, isDatabaseName } from "#shared/registry/queries/databases.ts";

const DELIVERED_MAX = 1024;
const BALANCER_START_MS_MAX = 15_000;
const BALANCER_POLL_MS = 50;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly secrets: Pick<Secrets, "open">;
  readonly openLogins: Logins["open"];
  /** The address at which this host's instances reach its database proxy. */
  readonly proxyAddress: () => string;
  /** This host's address in the cluster, at which its load balancers serve `{ address: NAME }`. */
  readonly ownAddress: () => string;
  readonly network?: InstanceNetwork;
  readonly clock: Pick<Clock, "sleep" | "monotonicMs">;
}

type Reference = Omit<SecretValue, "value">;

export function referencesIn(env: Environment | undefined): readonly Reference[] {
  return [
    ...[...new Set(secretsIn(env))].map((name) => ({ kind: "secret", name }) as const),
    ...[...new Set(passwordsIn(env))].map((name) => ({ kind: "database", name }) as const),
  ];
}

/** Returns the databases whose passwords the variables hold. */
function passwordsIn(env: Environment = {}): readonly string[] {
  return Object.values(env).flatMap((value) =>
    typeof value !== "string" && "field" in value && value.field !== "password" ? [] : databasesIn({ value }),
  );
}

/** Replaces the references in an instance's variables with secrets, database URLs and addresses. Errors never quote a value. */
export class EnvironmentResolver {
  readonly #deps: Deps;
  /** The latest values that instances were given. One may still run with a secret that has since been replaced. */
  readonly #delivered = new Set<string>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  resolve(env: Environment = {}): Pick<Provisions, "environment" | "secretFiles" | "delivery"> {
    const variables: [string, string][] = [];
    const files: [string, string][] = [];
    for (const [name, value] of Object.entries(env)) {
      if (typeof value === "string") variables.push([name, value]);
      else if ("database" in value)
        variables.push([
          name,
          String(this.#database(value.database)["field" in value ? value.field : "url"]),
        ]);
      else if ("address" in value)
        variables.push([
          name,
          String(this.#address(value.address)["field" in value ? value.field : "whole"]),
        ]);
      else if ("secret" in value) variables.push([name, this.#secretText(value.secret)]);
      else files.push([name, this.#secret(value.secret_file).toString("base64")]);
    }
    const rule = whyTooLarge(variables, files);
    if (rule !== null) throw new Error(rule);
    for (const value of this.#secretValuesIn(env)) {
      this.#delivered.delete(value);
      this.#delivered.add(value);
    }
    for (const oldest of this.#delivered)
      if (this.#delivered.size > DELIVERED_MAX) this.#delivered.delete(oldest);
    const values = referencesIn(env).map((one) => this.#valueOf(one));
    return {
      environment: Object.fromEntries(variables),
      secretFiles: Object.fromEntries(files),
      delivery: deliveryOf(values, this.#deps.registry.state.index),
    };
  }

  /** Returns where an instance listens on this host, and lets it reach what it names. */
  async networkOf(
    instance: Instance,
  ): Promise<Pick<Provisions, "listenAddress" | "privateAddress" | "attach">> {
    const { network, ownAddress } = this.#deps;
    const listening = listeningOf(instance, ownAddress());
    if (network === undefined) return listening;
    for (const name of instance.uses ?? [])
      if (isDatabaseName(this.#deps.registry.state, name)) this.#database(name);
    if (hasOwnNetwork(instance)) return { ...listening, attach: (ports) => network.attach(instance, ports) };
    await network.admit(instance);
    return listening;
  }

  /** Whether a container's address is outside this host's subnet, which has changed. */
  isFormerAddress(address: string): boolean {
    const subnet = this.#deps.network?.subnet ?? null;
    return subnet !== null && !isIn(subnet, address);
  }

  /**
   * Waits a while for the load balancer behind an instance's addresses, which starts when it is assigned to this host.
   * @param whyNoBalancer Returns why further waiting would not help, or null if it may.
   */
  async untilServed(
    user: Pick<Instance, "env" | "uses">,
    whyNoBalancer: () => string | null,
    signal: AbortSignal,
  ): Promise<void> {
    const { registry, clock, ownAddress } = this.#deps;
    for (const name of targetsOf(registry.state, user).addresses) {
      const [{ port }, deadlineMs] = [this.#address(name), clock.monotonicMs() + BALANCER_START_MS_MAX];
      while (listenerFor(await listenersOn(port), ownAddress()) === null) {
        if (clock.monotonicMs() >= deadlineMs) {
          const obstacle = whyNoBalancer();
          throw obstacle === null
            ? new HostDelay(`waiting for the load balancer to serve the address of ${name} on port ${port}`)
            : new Error(`no load balancer serves the address of ${name}: ${obstacle}`);
        }
        await clock.sleep(BALANCER_POLL_MS, signal);
      }
    }
  }

  /** Returns which of a process's values have been replaced, or null if none is known to be. */
  outdatedIn(env: Environment | undefined, delivery: Delivery): OutdatedSecrets | null {
    // After an agent's restart, the local registry may have older values than the process.
    if (this.#deps.registry.state.index < delivery.index) return null;
    const replaced = referencesIn(env).filter((one) => {
      try {
        return gotAnother(delivery, this.#valueOf(one));
      } catch {
        return false; // This host cannot read the value now.
      }
    });
    const namesOf = (kind: Reference["kind"]): string[] =>
      replaced.flatMap((one) => (one.kind === kind ? one.name : [])).slice(0, OUTDATED_NAMES_MAX);
    return replaced.length === 0 ? null : { secrets: namesOf("secret"), databases: namesOf("database") };
  }

  /**
   * Returns what a process without a record must have got: the values that have not changed since log index `run`
   * requested its start. Whether it has any other is unknown, since it may have crashed and restarted at any time.
   * Needs an up-to-date registry, and throws if a value cannot be read.
   */
  inferDelivery(env: Environment | undefined, run: number): Delivery {
    const values = referencesIn(env).flatMap((one) =>
      this.#versionOf(one) <= run ? this.#valueOf(one) : [],
    );
    return deliveryOf(values, this.#deps.registry.state.index);
  }

  /** Masks an instance's secrets in its output, line by line, because viewers and job logs see the end of it. */
  redact(env: Environment | undefined, output: string, literals: readonly string[] = []): string {
    if (env === undefined) return output;
    try {
      return maskedOutput(output, [...this.#delivered, ...this.#secretValuesIn(env), ...literals]);
    } catch {
      return ""; // The output may hold a secret that this host cannot read now.
    }
  }

  #valueOf({ kind, name }: Reference): SecretValue {
    return { kind, name, value: kind === "secret" ? this.#secret(name) : this.#database(name).password };
  }

  /** Returns the log index of the last change to any record that a value is read from. */
  #versionOf({ kind, name }: Reference): number {
    const { state } = this.#deps.registry;
    if (kind === "secret") return versionOf(state, "secrets", name);
    const database = databaseNamed(state, name);
    if (database === undefined) return Infinity;
    const ofNodes = database.replicas.map(({ uuid }) => versionOf(state, "nodes", uuid));
    const versions = [versionOf(state, "replicaSets", database.id), ...ofNodes];
    // A record whose deletion is staged has no version.
    return versions.includes(0) ? Infinity : Math.max(...versions);
  }

  #secretValuesIn(env: Environment): readonly string[] {
    const passwords = passwordsIn(env).map((name) => this.#database(name).password);
    return [
      ...secretsIn(env).map((name) => this.#secret(name).toString()),
      ...passwords,
      ...passwords.map(encodeURIComponent),
    ];
  }

  #address(name: string): { readonly host: string; readonly port: number; readonly whole: string } {
    const address = this.#deps.registry.state.addresses.get(name);
    if (address === undefined) throw new Error(`no port is left for the address of ${name}`);
    const [host, { port }] = [this.#deps.ownAddress(), address];
    return { host, port, whole: `${hostInUrl(host)}:${port}` };
  }

  #secret(name: string): Buffer {
    const { registry, secrets } = this.#deps;
    const stored = registry.state.secrets.get(name);
    if (stored === undefined)
      throw new Error(`the secret ${name} does not exist; see \`muster secrets set\``);
    const value = secrets.open(stored.ciphertext, secretContext(name));
    if (value === null)
      throw new HostDelay(`this host lacks the key of the secret ${name}, and is requesting it`);
    return Buffer.from(value, "base64");
  }

  #secretText(name: string): string {
    const value = this.#secret(name);
    if (isUtf8(value) && !value.includes(0)) return value.toString();
    throw new Error(`the secret ${name} is binary, so it can only be delivered with secret_file`);
  }

  #database(name: string): ProxyAccess {
    const { registry, openLogins, proxyAddress } = this.#deps;
    const access = proxyAccessOf(registry.state, name, { address: proxyAddress(), openLogins });
    if (access === null) throw new Error(`there is no database ${name} with a port`);
    return access;
  }
}
