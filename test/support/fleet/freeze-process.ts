import { readFile } from "node:fs/promises";

/** Syscall numbers of `epoll_wait` and `epoll_pwait` on x86 and ARM. */
const EPOLL_CALLS = [232, 281, 22];

const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

/** Suspends a process while it is idle in epoll, so that no request is half processed. Resolves once it has stopped. */
export async function freezeIdle(pid: number): Promise<void> {
  for (;;) {
    process.kill(pid, "SIGSTOP");
    while (!/\) T /.test(await readFile(`/proc/${pid}/stat`, "utf8"))) await pause(1);
    const [call] = (await readFile(`/proc/${pid}/syscall`, "utf8")).split(" ");
    if (EPOLL_CALLS.includes(Number(call))) return;
    process.kill(pid, "SIGCONT");
    await pause(10);
  }
}
