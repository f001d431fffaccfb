import type { ConnectionEncrypter, MessageStream, SecuredConnection, Stream } from "@libp2p/interface";
import type { Uint8ArrayList } from "uint8arraylist";
import { StreamState, YamuxStream } from "@libp2p/yamux/stream";

// Reduces per-message overhead without changing the wire protocol. Stock libp2p sends four packets per small consensus
// message and throws an exception for each one it reads.
//
// This relies on internals of the pinned versions: an upgrade of noise or yamux must pass the packet tests in
// test/integration/mesh.

/** Bytes read before sending a window update: half the minimum window, as in the reference yamux. */
const WINDOW_UPDATE_BYTES = 128 * 1024;

/**
 * Receive window per stream. js-yamux starts at 256 KiB and grows it only when pings are enabled, which would limit WAN
 * links here to 256 KiB per round trip. Below the 4 MiB that a paused stream buffers.
 */
const WINDOW_BYTES = 2 * 1024 * 1024;

/** Combines a Noise frame's length and body into one write; they would otherwise be sent as two packets. */
export function withCoalescedWrites<T>(encrypter: ConnectionEncrypter<T>): ConnectionEncrypter<T> {
  const { protocol } = encrypter;
  return {
    protocol,
    secureInbound: async (connection, options) =>
      avoidDecoderExceptions(await encrypter.secureInbound(coalesceWrites(connection), options)),
    secureOutbound: async (connection, options) =>
      avoidDecoderExceptions(await encrypter.secureOutbound(coalesceWrites(connection), options)),
  };
}

/**
 * Noise's decoder detects the end of its input by throwing and catching an error. Returning length 0 for an incomplete
 * two-byte header has the same effect much faster. The decoder is a libp2p internal; if it is missing, nothing is
 * patched.
 */
function avoidDecoderExceptions<T>(secured: SecuredConnection<T>): SecuredConnection<T> {
  const { decoder } = secured.connection as {
    decoder?: { lengthDecoder?: (data: Uint8ArrayList) => number };
  };
  if (decoder?.lengthDecoder !== undefined) {
    decoder.lengthDecoder = (data) => (data.byteLength < 2 ? 0 : data.getUint16(0));
  }
  return secured;
}

function coalesceWrites(connection: MessageStream): MessageStream {
  const send = connection.send.bind(connection);
  connection.send = (data) => send(data.subarray());
  return connection;
}

/**
 * Sends a yamux window update only after `WINDOW_UPDATE_BYTES` have been read. js-yamux sends one per data frame, an
 * extra packet for every small message.
 */
export function batchWindowUpdates(stream: Stream): void {
  if (!(stream instanceof YamuxStream)) return;
  const handleData = stream.handleData.bind(stream);
  const sendWindowUpdate = stream.sendWindowUpdate.bind(stream);
  let unreportedBytes = 0;
  stream.handleData = (frame) => {
    unreportedBytes += frame.header.length;
    handleData(frame);
  };
  stream.sendWindowUpdate = () => {
    // In other stream states the window update also signals an open or a resume, so it must be sent.
    if (stream.state === StreamState.Established && unreportedBytes < WINDOW_UPDATE_BYTES) return;
    if (stream.state !== StreamState.Paused) unreportedBytes = 0; // A paused yamux stream withholds the window update.
    sendWindowUpdate();
  };
  enlargeWindow(stream);
}

/**
 * Enlarges the receive window with a standard window update, which every agent version supports.
 * `initialStreamWindowSize` would assume the size for both sides, and an older agent would disconnect when its own
 * window is exceeded.
 */
function enlargeWindow(stream: YamuxStream): void {
  const inner = stream as unknown as { recvWindow?: number };
  if (typeof inner.recvWindow !== "number" || inner.recvWindow >= WINDOW_BYTES) return;
  inner.recvWindow = WINDOW_BYTES;
  YamuxStream.prototype.sendWindowUpdate.call(stream);
}
