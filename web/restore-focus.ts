/**
 * Moves the focus to the autofocus field or the main element when a live update removes the focused element, such as a
 * resolved issue's button or the login form. Otherwise the browser drops the focus and screen readers go silent.
 */
export function keepFocus(): void {
  let last: Element | null = null;
  addEventListener("focusin", () => (last = document.activeElement));
  new MutationObserver(() => {
    if (last === null || last.isConnected || document.activeElement !== document.body) return;
    const fallback =
      document.querySelector<HTMLElement>("main [autofocus]") ?? document.querySelector("main");
    fallback?.focus({ preventScroll: true });
  }).observe(document.body, { childList: true, subtree: true });
}
