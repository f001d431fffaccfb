import { isAlias, isMap, isNode, isScalar, isSeq, type Document, type Node } from "yaml";

import { HTTP_BODY_BYTES_MAX } from "#shared/lib/limits.ts";

/** Above the size of a request, because merged keys that are overridden count too. */
const EXPANDED_CHARS_MAX = 2 * HTTP_BODY_BYTES_MAX;
/** What the smallest value takes in JSON besides its text, on average. */
const NODE_CHARS = 3;

/**
 * Replaces each alias with the node that it names, without copying. Throws for a repeated key, and for a document that
 * is too large once expanded. The library limits only the number of aliases, whatever their size.
 */
export function inlineAliases(document: Document, problemAt: (offset: number, rule: string) => Error): void {
  const anchors = new Map<string, Node>();
  const sizes = new Map<Node | undefined, number>();
  let chars = 0;
  const problem = (node: Node, rule: string): Error => problemAt(node.range?.[0] ?? 0, rule);

  const inline = (node: unknown): unknown => {
    if (!isNode(node)) return node;
    if (isAlias(node)) {
      const target = anchors.get(node.source);
      const size = sizes.get(target);
      if (size === undefined)
        throw problem(node, `its aliases cannot be resolved: no value &${node.source} ends before this one`);
      chars += size;
      if (chars <= EXPANDED_CHARS_MAX) return target;
      throw problem(
        node,
        `aliases expand the file beyond ${HTTP_BODY_BYTES_MAX / 1024} KiB; apply it in parts`,
      );
    }
    const start = chars;
    if (node.anchor !== undefined) anchors.set(node.anchor, node);
    chars += NODE_CHARS + (isScalar(node) ? (node.source?.length ?? 0) : 0);
    if (isSeq(node)) node.items = node.items.map(inline);
    if (isMap(node)) {
      const keys = new Set<unknown>();
      for (const pair of node.items) {
        const key = inline(pair.key);
        if (isScalar(key) && keys.has(key.value)) throw problem(key, "Map keys must be unique");
        if (isScalar(key)) keys.add(key.value);
        pair.value = inline(pair.value);
      }
    }
    if (node.anchor !== undefined) sizes.set(node, chars - start);
    return node;
  };
  inline(document.contents);
}
