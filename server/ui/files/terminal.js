// The web terminal: sends keys to a shell in a task over a WebSocket, and renders it with xterm.js.
import { Terminal } from "./xterm.mjs";

const box = document.getElementById("terminal");
const statusLine = document.getElementById("terminal-state");
const again = document.getElementById("terminal-again");
const keys = document.getElementById("terminal-keys");
const dark = matchMedia("(prefers-color-scheme: dark)");
const aloud = document.getElementById("terminal-aloud");
const maxPending = 4 << 20; // bytes waiting to be drawn; faster output is truncated

function theme() {
  const style = getComputedStyle(box);
  const accent = getComputedStyle(again).color;
  return { background: style.backgroundColor, foreground: style.color, cursor: accent, cursorAccent: style.backgroundColor,
    selectionBackground: dark.matches ? "#36506f" : "#bcd3f5" };
}

function begin() {
  box.textContent = "";
  again.hidden = true;
  const term = new Terminal({
    theme: theme(), fontFamily: getComputedStyle(statusLine.parentElement).getPropertyValue("--mono"), fontSize: innerWidth < 600 ? 12 : 14,
    minimumContrastRatio: 4.5, screenReaderMode: aloud.checked, scrollback: 5000, cursorBlink: false, macOptionIsMeta: true,
  });
  term.open(box);
  aloud.onchange = () => {
    localStorage.setItem("terminal-aloud", aloud.checked ? "yes" : "");
    term.options.screenReaderMode = aloud.checked;
    term.focus();
  };
  const recolor = () => { term.options.theme = theme(); };
  dark.addEventListener("change", recolor);

  const place = new URL(box.dataset.line, location.href);
  place.protocol = place.protocol === "https:" ? "wss:" : "ws:";
  const line = new WebSocket(place);
  const open = () => line.readyState === WebSocket.OPEN;
  const send = message => { if (open()) line.send(JSON.stringify(message)); };
  const type = text => send({ stdin: { data: btoa(text) } });
  const utf8 = text => String.fromCharCode(...new TextEncoder().encode(text));

  // Resize the terminal to fill its container.
  const fit = () => {
    const screen = box.querySelector(".xterm-screen"), style = getComputedStyle(box);
    const wide = box.clientWidth - parseFloat(style.paddingLeft) - parseFloat(style.paddingRight) - 14;
    const high = box.clientHeight - parseFloat(style.paddingTop) - parseFloat(style.paddingBottom);
    const columns = Math.floor(wide / (screen.clientWidth / term.cols)), rows = Math.floor(high / (screen.clientHeight / term.rows));
    if (columns > 1 && rows > 1 && (columns !== term.cols || rows !== term.rows)) term.resize(columns, rows);
  };
  const size = () => send({ tty_size: { height: term.rows, width: term.cols } });
  fit();
  const room = new ResizeObserver(fit);
  room.observe(box);
  term.onResize(size);

  let control = false;
  const controlled = keys.querySelector("[data-key=ctrl]");
  const hold = on => {
    control = on;
    controlled.setAttribute("aria-pressed", on);
  };
  hold(false);
  term.onData(text => {
    if (control && /^[a-z@[\\\]^_ ]$/i.test(text)) text = String.fromCharCode(text.toUpperCase().charCodeAt(0) & 31);
    if (control) hold(false);
    for (let at = 0; at < text.length; at += 8192) type(utf8(text.slice(at, at + 8192)));
  });
  term.onBinary(type);
  keys.onclick = event => {
    const key = event.target.dataset.key;
    if (!key) return;
    if (key === "ctrl") hold(!control);
    else type(term.modes.applicationCursorKeysMode ? key.replace("[", "O") : key);
    term.focus();
  };
  term.attachCustomKeyEventHandler(event => {
    if (event.key === "Tab" && event.shiftKey) return false; // moves the focus out of the terminal
    if (event.ctrlKey && !event.shiftKey && event.key === "c" && term.hasSelection()) return false; // copies the selection
    return true;
  });

  let waiting = 0, cut = false;
  const write = data => {
    const bytes = Uint8Array.from(atob(data), c => c.charCodeAt(0));
    if (waiting > maxPending) {
      cut = true;
      return;
    }
    if (cut) term.write("\x1b[0m\r\n[output truncated]\r\n");
    cut = false;
    waiting += bytes.length;
    term.write(bytes, () => { waiting -= bytes.length; });
  };

  let ended = "";
  const beat = setInterval(() => send({}), 10000);
  const away = event => { if (term.buffer.active.type === "alternate") event.preventDefault(); }; // an editor may have unsaved text
  addEventListener("beforeunload", away);
  line.onopen = () => {
    statusLine.textContent = "Connected";
    size();
    term.focus();
  };
  line.onmessage = ({ data }) => {
    const out = JSON.parse(data);
    for (const stream of [out.stdout, out.stderr]) if (stream && stream.data) write(stream.data);
    if (out.exited) ended = "The shell exited" + (out.result && out.result.exit_code ? " with code " + out.result.exit_code : "");
    if (out.error) ended = "Cannot open a shell: " + out.error.text;
  };
  line.onclose = event => {
    clearInterval(beat);
    removeEventListener("beforeunload", away);
    dark.removeEventListener("change", recolor);
    room.disconnect();
    statusLine.textContent = ended || (event.reason ? "Cannot open a shell: " + event.reason
      : statusLine.textContent === "Connected" ? "Connection lost. The processes in the terminal were stopped." : "Cannot connect to the allocation. It may have stopped, or you are no longer signed in.");
    term.options.disableStdin = true;
    again.hidden = false;
    again.onclick = () => {
      term.dispose();
      begin();
    };
    if (document.activeElement === document.body || box.contains(document.activeElement)) again.focus();
  };
  statusLine.textContent = "Connecting…";
}

keys.hidden = !matchMedia("(pointer: coarse)").matches;
aloud.checked = !!localStorage.getItem("terminal-aloud"); // opt-in: in this mode xterm.js drops composed characters such as emoji
begin();
