/** Returns the IP address and port of a multiaddr such as `/ip4/10.0.0.1/tcp/9444`, or null for other text. */
export function parseMeshAddress(text: string): { readonly address: string; readonly port: number } | null {
  const [, address, port] = /^\/ip[46]\/([^/]+)\/tcp\/(\d{1,5})$/.exec(text) ?? [];
  return address === undefined || Number(port) > 65_535 ? null : { address, port: Number(port) };
}
