import { isUtf8 } from "node:buffer";

import type { Logins, Secrets } from "#agent/ports/database-logins.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { proxyAccessOf } from "#shared/databases/connection-url.ts";
import { maskedOutput } from "#shared/lib/mask-output.ts";
import {
  databasesIn,
  ENVIRONMENT_BYTES_MAX,
  secretsIn,
  type Environment,
} from "#shared/model/instance-environment.ts";
import { secretContext } from "#shared/registry/records/secret.ts";
import type { Provisions } from "./drivers/driver-interface.ts";

const DELIVERED_MAX = 1024;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly secrets: Pick<Secrets, "open">;
  readonly openLogins: Logins["open"];
  /** The address at which this host's instances reach its database proxy. */
  readonly proxyAddress: () => string;
}

/** Replaces the references in an instance's variables with secrets and database URLs. Errors never quote a value. */
export class EnvironmentResolver {
  readonly #deps: Deps;
  /** The latest values that instances were given. One may still run with a secret that has since been replaced. */
  readonly #delivered = new Set<string>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  resolve(env: Environment = {}): Pick<Provisions, "environment" | "secretFiles"> {
    const variables: [string, string][] = [];
    const files: [string, string][] = [];
    for (const [name, value] of Object.entries(env)) {
      if (typeof value === "string") variables.push([name, value]);
      else if ("database" in value) variables.push([name, this.#database(value.database).url]);
      else if ("secret" in value) variables.push([name, this.#secretText(value.secret)]);
      else files.push([name, this.#secret(value.secret_file).toString("base64")]);
    }
    if (Buffer.byteLength(JSON.stringify([variables, files])) > ENVIRONMENT_BYTES_MAX)
      throw new Error(`the variables and secrets together exceed ${ENVIRONMENT_BYTES_MAX / 1024} KiB`);
    for (const value of this.#secretValuesIn(env)) {
      this.#delivered.delete(value);
      this.#delivered.add(value);
    }
    for (const oldest of this.#delivered)
      if (this.#delivered.size > DELIVERED_MAX) this.#delivered.delete(oldest);
    return { environment: Object.fromEntries(variables), secretFiles: Object.fromEntries(files) };
  }

  /** Masks an instance's secrets in its output, line by line, because viewers and job logs see the end of it. */
  redact(env: Environment | undefined, output: string): string {
    if (env === undefined) return output;
    try {
      return maskedOutput(output, [...this.#delivered, ...this.#secretValuesIn(env)]);
    } catch {
      return ""; // The output may hold a secret that this host cannot read now.
    }
  }

  #secretValuesIn(env: Environment): readonly string[] {
    const passwords = databasesIn(env).map((name) => this.#database(name).password);
    return [
      ...secretsIn(env).map((name) => this.#secret(name).toString()),
      ...passwords,
      ...passwords.map(encodeURIComponent),
    ];
  }

  #secret(name: string): Buffer {
    const { registry, secrets } = this.#deps;
    const stored = registry.state.secrets.get(name);
    if (stored === undefined)
      throw new Error(`the secret ${name} does not exist; see \`muster secrets set\``);
    const value = secrets.open(stored.ciphertext, secretContext(name));
    if (value === null)
      throw new Error(`this host lacks the key of the secret ${name}, and is requesting it`);
    return Buffer.from(value, "base64");
  }

  #secretText(name: string): string {
    const value = this.#secret(name);
    if (isUtf8(value) && !value.includes(0)) return value.toString();
    throw new Error(`the secret ${name} is binary, so it can only be delivered with secret_file`);
  }

  #database(name: string): { readonly url: string; readonly password: string } {
    const { registry, openLogins, proxyAddress } = this.#deps;
    const access = proxyAccessOf(registry.state, name, { address: proxyAddress(), openLogins });
    if (access === null) throw new Error(`there is no database ${name} with a port`);
    return access;
  }
}
