import { DomUtils, parseDocument } from "htmlparser2";

export type XmlNode = Parameters<typeof DomUtils.getElementsByTagName>[1];

/**
 * Parses an S3 response, and never fails. A strict parser would: S3 lists other programs' keys with control characters
 * that XML forbids, and a proxy's error page is HTML.
 */
export function parseXml(body: Buffer): XmlNode {
  return parseDocument(body.toString("utf8"), { xmlMode: true });
}

export function elementsIn(node: XmlNode, name: string): readonly XmlNode[] {
  return DomUtils.getElementsByTagName(name, node);
}

/** Returns the text of the first element called `name`, or an empty string. */
export function textIn(node: XmlNode, name: string): string {
  return DomUtils.textContent(DomUtils.getElementsByTagName(name, node, true, 1));
}
