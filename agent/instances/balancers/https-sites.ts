import { join } from "node:path";

import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { parseServerCertificate, type ServerCertificate } from "#agent/lib/server-certificate.ts";
import type { Secrets } from "#agent/ports/database-logins.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import {
  CERTIFICATE_LIST_FILE,
  certificateFileOf,
  certificateList,
  httpsConfig,
  httpsDescriptionOf,
} from "#shared/elastic/https-config.ts";
import { CONFIG_FILE } from "#shared/elastic/haproxy-config.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { sampleNameOf, type Https } from "#shared/model/https.ts";
import { secretContext } from "#shared/registry/records/secret.ts";
import { PLAIN_UUID } from "#shared/registry/records/shared-field-schemas.ts";
import type { HaproxySetup } from "./haproxy-setup.ts";

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly secrets: Pick<Secrets, "open">;
  readonly log: Log;
  readonly isRefused: (pem: string) => Promise<boolean>;
}

interface Loaded {
  /** The host name and the secret's ciphertext. */
  readonly subject: string;
  readonly certificate: ServerCertificate | null;
  readonly isKeyMissing: boolean;
}

/** Collects the groups with `https` and their certificates. One that has no usable certificate is left out. */
export class HttpsSites {
  readonly #deps: Deps;
  readonly #directory: string;
  #loaded = new Map<string, Loaded>();

  constructor(deps: Deps, options: { readonly directory: string }) {
    this.#deps = deps;
    this.#directory = options.directory;
  }

  /** Returns null if there is no site to serve. `address` is this host's own. */
  async setup(at: { listen: string; port: number; address: string }): Promise<HaproxySetup | null> {
    const { elasticClusters, addresses } = this.#deps.registry.state;
    const groups = [...elasticClusters.values()].flatMap(({ id, name, desiredState }) => {
      const [https, port] = [desiredState?.https, addresses.get(name)?.port];
      return https && port && PLAIN_UUID.test(id) ? { id, name, https, port } : [];
    });
    const loaded = new Map<string, Loaded>();
    for (const group of groups) loaded.set(group.id, await this.#load(group));
    this.#loaded = loaded;
    const sites = groups
      .toSorted((a, b) => byText(a.id, b.id))
      .flatMap(({ id, https, port }) => {
        const host = sampleNameOf(https);
        const { certificate = null } = loaded.get(id) ?? {};
        return certificate === null
          ? []
          : { id, host, ...certificate, backend: { address: at.address, port } };
      });
    if (sites.length === 0) return null;
    const spec = { listen: at.listen, port: at.port, sites };
    const description = httpsDescriptionOf(spec);
    const files = () => ({
      ...Object.fromEntries(sites.map((site) => [certificateFileOf(site), site.pem])),
      [CERTIFICATE_LIST_FILE]: certificateList(spec),
      [CONFIG_FILE]: httpsConfig(spec, description),
    });
    return { listen: at.listen, port: at.port, description, files, routes: null };
  }

  async #load({ id, name, https }: { id: string; name: string; https: Https }): Promise<Loaded> {
    const { registry, secrets, log } = this.#deps;
    const { secret = "" } = https.certificate ?? {};
    const { ciphertext = "" } = registry.state.secrets.get(secret) ?? {};
    const subject = `${sampleNameOf(https)} ${ciphertext}`;
    const known = this.#loaded.get(id);
    if (known?.subject === subject && !known.isKeyMissing) return known;
    const value = ciphertext === "" ? "" : secrets.open(ciphertext, secretContext(secret));
    const isKeyMissing = value === null;
    const parsed = isKeyMissing
      ? "this host lacks the secret's key, and is requesting it"
      : await this.#parse(Buffer.from(value, "base64").toString(), sampleNameOf(https));
    if (typeof parsed !== "string") return { subject, certificate: parsed, isKeyMissing };
    if (known?.subject === subject && isKeyMissing) return known;
    const file = WorkloadPath.entry(join(this.#directory, certificateFileOf({ id })));
    const former = await this.#parse(await file.readText().catch(() => ""), sampleNameOf(https));
    const certificate = typeof former === "string" ? null : former;
    log.warn(
      { group: name, secret, reason: parsed, keepsFormer: certificate !== null },
      "cannot use the certificate of a scaling group",
    );
    return { subject, certificate, isKeyMissing };
  }

  async #parse(text: string, host: string): Promise<ServerCertificate | string> {
    const parsed = parseServerCertificate(text, host);
    const isRefused = typeof parsed !== "string" && (await this.#deps.isRefused(parsed.pem));
    return isRefused ? "this host's HAProxy refuses it" : parsed;
  }
}
