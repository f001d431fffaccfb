// A command that runs in a container exchanges frames with its client: a type byte, the length of the data as four
// bytes in network order, and the data. agent/privileged/exec.pl is the other end.

/**
 * Empty `stdin` data ends the input. `exit` holds one byte. `size` holds rows and columns, two bytes each.
 * `check` replaces `start` for a health check, and holds only the command; agent/privileged/check.pl replies.
 * `startLast` replaces `start` for a command whose instance ends with the connection.
 */
export const FRAME = {
  stdin: 0,
  stdout: 1,
  stderr: 2,
  exit: 3,
  size: 4,
  start: 5,
  check: 6,
  startLast: 7,
} as const;
const FRAME_HEAD_BYTES = 5;

export interface Frame {
  readonly type: number;
  readonly data: Uint8Array;
}

export interface TerminalSize {
  readonly rows: number;
  readonly columns: number;
}

export function encodeFrame({ type, data }: Frame): Uint8Array {
  const bytes = new Uint8Array(FRAME_HEAD_BYTES + data.length);
  bytes[0] = type;
  new DataView(bytes.buffer).setUint32(1, data.length);
  bytes.set(data, FRAME_HEAD_BYTES);
  return bytes;
}

/** Returns a function that takes a stream's next bytes, and returns the frames that they complete. */
export function frameDecoder(): (chunk: Uint8Array) => Frame[] {
  let rest = new Uint8Array();
  return (chunk) => {
    const [frames, bytes] = [[] as Frame[], new Uint8Array(rest.length + chunk.length)];
    bytes.set(rest);
    bytes.set(chunk, rest.length);
    rest = bytes;
    while (rest.length >= FRAME_HEAD_BYTES) {
      const head = new DataView(rest.buffer, rest.byteOffset);
      const end = FRAME_HEAD_BYTES + head.getUint32(1);
      if (rest.length < end) break;
      frames.push({ type: head.getUint8(0), data: rest.subarray(FRAME_HEAD_BYTES, end) });
      rest = rest.subarray(end);
    }
    return frames;
  };
}

export function encodeSize({ rows, columns }: TerminalSize): Uint8Array {
  return Uint8Array.of(rows >> 8, rows, columns >> 8, columns);
}

/** The first frame, which the agent sends: the terminal's size, or zeros for none, and the NUL-separated command. */
export function startFrame(
  command: readonly string[],
  terminal = { rows: 0, columns: 0 },
  type: number = FRAME.start,
): Uint8Array {
  const data = Uint8Array.from([...encodeSize(terminal), ...new TextEncoder().encode(command.join("\0"))]);
  return encodeFrame({ type, data });
}
