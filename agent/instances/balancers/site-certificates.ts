import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { parseServerCertificate, type ServerCertificate } from "#agent/lib/server-certificate.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { certificateFileOf } from "#shared/scaling-groups/haproxy/site-frontends.ts";
import { storedCertificateOf } from "#shared/registry/queries/site-certificates.ts";
import { certificateSourcesOf, type Site } from "#shared/registry/queries/sites.ts";
import { HAPROXY_DIRECTORY } from "./haproxy-files.ts";

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly secrets: Pick<Secrets, "open">;
  readonly log: Log;
  readonly isRefused: (pem: string) => Promise<boolean>;
}

interface Loaded {
  readonly ciphertext: string;
  readonly certificate: ServerCertificate | null;
  readonly isKeyMissing: boolean;
}

/** Loads the certificates of the sites' names. A name keeps the one that it had until it gets another that is usable. */
export class SiteCertificates {
  readonly #deps: Deps;
  readonly #directory: string;
  #loaded = new Map<string, Loaded>();

  /** `directory` holds HAProxy's. */
  constructor(deps: Deps, options: { readonly directory: string }) {
    this.#deps = deps;
    this.#directory = options.directory;
  }

  /** Returns the certificates by host name. A name without one is left out. */
  async of(sites: readonly Site[]): Promise<ReadonlyMap<string, ServerCertificate>> {
    const loaded = new Map<string, Loaded>();
    for (const [name, secret] of certificateSourcesOf(sites))
      loaded.set(name, await this.#load(name, secret));
    this.#loaded = loaded;
    return new Map(
      [...loaded].flatMap(([name, { certificate }]) => (certificate ? [[name, certificate]] : [])),
    );
  }

  async #load(name: string, secret: string | null): Promise<Loaded> {
    const { registry, secrets, log, isRefused } = this.#deps;
    const stored = storedCertificateOf(registry.state, name, secret);
    const { ciphertext = "" } = stored ?? {};
    const known = this.#loaded.get(name);
    if (known?.ciphertext === ciphertext && !known.isKeyMissing) return known;
    const value = stored === null ? "" : secrets.open(ciphertext, stored.context);
    const isKeyMissing = value === null;
    if (known?.ciphertext === ciphertext && isKeyMissing) return known;
    const former = known === undefined ? await this.#onDisk(name) : known.certificate;
    let parsed = isKeyMissing
      ? "this host lacks the secret's key, and is requesting it"
      : parseServerCertificate(Buffer.from(value, "base64").toString(), name);
    if (typeof parsed !== "string" && parsed.pem !== former?.pem && (await isRefused(parsed.pem)))
      parsed = "this host's HAProxy refuses it";
    if (typeof parsed !== "string") return { ciphertext, certificate: parsed, isKeyMissing };
    if (stored !== null)
      log.warn(
        { name, secret, reason: parsed, keepsFormer: former !== null },
        "cannot use a site's certificate",
      );
    return { ciphertext, certificate: former, isKeyMissing };
  }

  /** Returns the certificate with which an earlier run of the agent served a name. */
  async #onDisk(name: string): Promise<ServerCertificate | null> {
    const text = await new WorkloadPath(this.#directory)
      .below(`${HAPROXY_DIRECTORY}/${certificateFileOf(name)}`)
      .readText()
      .catch(() => "");
    const parsed = parseServerCertificate(text, name);
    return typeof parsed === "string" || (await this.#deps.isRefused(parsed.pem)) ? null : parsed;
  }
}
