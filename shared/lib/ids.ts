/** A host's ID in the mesh and log: its key-derived libp2p peer ID (`12D3KooW…`). Opaque to protocols. */
export type MemberId = string;

const UUID = /^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$/i;

/** Whether the text is a UUID in its canonical form (RFC 9562, section 4), of any version. */
export function isUuid(text: string): boolean {
  return UUID.test(text);
}
