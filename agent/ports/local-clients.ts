/** Both ends of an accepted TCP connection. They are undefined once it has closed. */
interface AcceptedConnection {
  readonly localAddress?: string | undefined;
  readonly localPort?: number | undefined;
  readonly remoteAddress?: string | undefined;
  readonly remotePort?: number | undefined;
}

/**
 * - `remote`: a client on another host.
 * - `administrator`: root, the agent's user or a member of the group `muster`, who may also open the unix socket.
 * - `unprivileged`: any other user of this host, or one that cannot be identified.
 */
export type ClientKind = "remote" | "administrator" | "unprivileged";

export interface LocalClients {
  kindOf(connection: AcceptedConnection): Promise<ClientKind>;
}
