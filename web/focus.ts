/**
 * The page is live, so what has the focus may vanish: the button of an issue that is mended, the form of the login. A browser drops the
 * focus then, and a screen reader falls silent. This gives it to the page's first field, or to the page.
 */
export function keepFocus(): void {
  let last: Element | null = null;
  addEventListener("focusin", () => (last = document.activeElement));
  new MutationObserver(() => {
    if (last === null || last.isConnected || document.activeElement !== document.body) return;
    const heir = document.querySelector<HTMLElement>("main [autofocus]") ?? document.querySelector("main");
    heir?.focus({ preventScroll: true });
  }).observe(document.body, { childList: true, subtree: true });
}
