import type { ConnectionEncrypter, MessageStream, SecuredConnection, Stream } from "@libp2p/interface";
import type { Uint8ArrayList } from "uint8arraylist";
import { StreamState, YamuxStream } from "@libp2p/yamux/stream";
import { contiguous } from "./noise-cipher.ts";

// Reduces per-message overhead without changing the wire protocol. Stock libp2p sends four packets per small consensus
// message and throws an exception for each one it reads.
//
// This relies on internals of the pinned versions: an upgrade of noise or yamux must pass the packet tests in
// test/integration/mesh.

/** The share of the receive window that is read before a window update is sent. */
const WINDOW_UPDATE_SHARE = 1 / 16;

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
      avoidCopies(avoidDecoderExceptions(await encrypter.secureInbound(coalesceWrites(connection), options))),
    secureOutbound: async (connection, options) =>
      avoidCopies(
        avoidDecoderExceptions(await encrypter.secureOutbound(coalesceWrites(connection), options)),
      ),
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

/** Noise would copy a message that arrived in parts into two new buffers. */
function avoidCopies<T>(secured: SecuredConnection<T>): SecuredConnection<T> {
  const inner = secured.connection as { decrypt?: (message: Uint8Array | Uint8ArrayList) => Uint8ArrayList };
  const decrypt = inner.decrypt?.bind(inner);
  if (decrypt !== undefined) inner.decrypt = (message) => decrypt(contiguous(message));
  return secured;
}

function coalesceWrites(connection: MessageStream): MessageStream {
  const send = connection.send.bind(connection);
  connection.send = (data) => send(data.subarray());
  return connection;
}

/**
 * Sends a yamux window update only after `WINDOW_UPDATE_SHARE` has been read. js-yamux sends one per data frame, an
 * extra packet for every small message.
 */
export function batchWindowUpdates(stream: Stream, windowBytes = WINDOW_BYTES): void {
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
    if (stream.state === StreamState.Established && unreportedBytes < windowBytes * WINDOW_UPDATE_SHARE)
      return;
    if (stream.state !== StreamState.Paused) unreportedBytes = 0; // A paused yamux stream withholds the window update.
    sendWindowUpdate();
  };
  enlargeWindow(stream, windowBytes);
}

/**
 * Enlarges the receive window with a standard window update.
 * `initialStreamWindowSize` would assume the size for both sides, and a peer that does not set it would disconnect when its own
 * window is exceeded.
 */
function enlargeWindow(stream: YamuxStream, windowBytes: number): void {
  const inner = stream as unknown as { recvWindow?: number };
  if (typeof inner.recvWindow !== "number" || inner.recvWindow >= windowBytes) return;
  inner.recvWindow = windowBytes;
  YamuxStream.prototype.sendWindowUpdate.call(stream);
}
