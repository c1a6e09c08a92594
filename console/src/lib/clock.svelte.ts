/** The browser's time in seconds, for texts such as "5 s ago". */
export const clock = $state({ now: Date.now() / 1000 });

setInterval(() => (clock.now = Date.now() / 1000), 1000);
