import type { RegisteredNode } from "#shared/registry/records/database-node.ts";
import type { RegistryState } from "#shared/registry/state.ts";

import { ok, type WireNode } from "./response-views.ts";
import { nodesByUuid } from "#shared/registry/queries/staged-configuration.ts";

/** The serialized response envelope before and after `data`. */
const [HEAD = "", TAIL = ""] = JSON.stringify(ok("\u0000")).split(JSON.stringify("\u0000"));

/**
 * Bodies up to this length are cached as strings, which Node writes together with the headers. Longer ones are cached
 * as bytes, to avoid encoding them per request.
 */
const TEXT_CHARS_MAX = 16 * 1024;

/**
 * Caches the node list response per registry index, since monitoring polls it. Records are immutable, so only changed
 * nodes are serialized again.
 */
export class NodeListCache {
  readonly #encoded = new WeakMap<RegisteredNode, string>();
  #state: Readonly<RegistryState> | null = null;
  #index = -1;
  #body: string | Buffer = "";
  readonly #format: (node: RegisteredNode) => WireNode;

  constructor(format: (node: RegisteredNode) => WireNode) {
    this.#format = format;
  }

  body(state: Readonly<RegistryState>): string | Buffer {
    if (this.#state === state && this.#index === state.index) return this.#body;
    const text = this.text(nodesByUuid(state), new Map());
    this.#body = text.length <= TEXT_CHARS_MAX ? text : Buffer.from(text);
    this.#state = state;
    this.#index = state.index;
    return this.#body;
  }

  text(nodes: readonly RegisteredNode[], extras: ReadonlyMap<string, object>): string {
    const pairs = nodes.map((node) => {
      const pair = this.#pair(node);
      const extra = extras.get(node.uuid);
      return extra === undefined ? pair : `${pair.slice(0, -1)},${JSON.stringify(extra).slice(1)}`;
    });
    return `${HEAD}{${pairs.join(",")}}${TAIL}`;
  }

  #pair(node: RegisteredNode): string {
    const known = this.#encoded.get(node);
    if (known !== undefined) return known;
    const pair = `${JSON.stringify(node.uuid)}:${JSON.stringify(this.#format(node))}`;
    this.#encoded.set(node, pair);
    return pair;
  }
}
