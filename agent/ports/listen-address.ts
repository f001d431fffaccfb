/** An IP address and port. For listening, port 0 lets the OS choose; 0.0.0.0 and :: mean all addresses. */
export interface SocketAddress {
  readonly address: string;
  readonly port: number;
}

export type ApiListener =
  | (SocketAddress & { readonly type: "tcp"; readonly scheme: "https" | "http" })
  | { readonly type: "unix"; readonly path: string };
