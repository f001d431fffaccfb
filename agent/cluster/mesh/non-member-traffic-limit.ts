import type { MultiaddrConnection } from "@libp2p/interface";

/**
 * Traffic budget per non-member connection; a unit is one write or one KiB received. A join uses a few dozen, plus 64
 * per maximum-size frame.
 */
const UNITS_MAX = 512;
const KIB = 1024;

/** libp2p's internal hook for incoming TCP data. A public `message` listener would steal bytes from the handshake. */
interface Receiver {
  onData: (data: Uint8Array) => void;
}

/**
 * Closes an inbound connection that causes too much work, unless it is a member's. libp2p replies to every negotiation line and every ping,
 * and one packet can hold thousands. Each KiB sent earns a unit, so a host that has proven its right to a registry snapshot can fetch all of it.
 */
export function limitNonMemberTraffic(connection: MultiaddrConnection, isMember: () => boolean): void {
  const receiver = connection as unknown as Receiver;
  const [send, onData] = [connection.send.bind(connection), receiver.onData.bind(connection)];
  let left = UNITS_MAX;
  const spend = (units: number): void => {
    left -= units;
    if (left >= 0) return;
    // Lift the traffic limit first, because closing the connection may also write.
    left = Infinity;
    if (!isMember()) connection.abort(new Error("a non-member exceeded its traffic limit"));
  };
  connection.send = (data) => {
    const canSendMore = send(data);
    spend(1 - data.byteLength / KIB);
    return canSendMore;
  };
  receiver.onData = (data) => {
    spend(data.byteLength / KIB);
    onData(data);
  };
}
