// Live updates for the web UI. Pages work without this script. When the objects on a page change, it
// fetches the page again and patches only the parts that differ.
"use strict";
(() => {
  const body = document.body;
  const live = document.getElementById("live");
  let source = null, index = body.dataset.index;
  let busy = false, again = false;
  let late = false; // an update was skipped because the user is editing a dialog
  let lazyOutdated = document.querySelector("[data-pending]") !== null;

  // dialogContent identifies what a confirmation dialog does. It returns "" for other nodes.
  function dialogContent(node) {
    if (!node.matches?.("details.dialog")) return "";
    return [...node.querySelectorAll("summary, button, input[type=hidden]")].map(part => part.value || part.textContent).join("\n");
  }

  // isEditing reports whether a node contains an open dialog that has the focus or changed input.
  const openDialogs = "details.dialog[open]", fields = "input:not([type=hidden]), textarea, select";
  function isEdited(field) {
    if (field === document.activeElement) return true;
    if (field.matches("select")) return field.selectedIndex !== Math.max(0, [...field.options].findIndex(one => one.defaultSelected));
    return field.value !== field.defaultValue || field.checked !== field.defaultChecked;
  }
  function isEditing(node) {
    if (node.nodeType !== Node.ELEMENT_NODE) return false;
    return [...node.querySelectorAll(openDialogs), ...node.matches(openDialogs) ? [node] : []].some(one => [...one.querySelectorAll(fields)].some(isEdited));
  }

  // nodeKey returns the key that distinguishes a node from its siblings, or "".
  function nodeKey(node) {
    if (node.id) return node.id;
    if (node.nodeName === "SECTION") return node.getAttribute("aria-labelledby") || node.getAttribute("aria-label") || "";
    return node.matches?.("details.dialog") ? node.querySelector("summary").textContent : "";
  }

  // morph updates a node to match another and leaves equal parts alone, so that open, typed and
  // selected state survives. An open dialog never turns into a different one, and one that is being
  // edited is not updated.
  function morph(old, next) {
    if (old.nodeType === Node.ELEMENT_NODE && old.matches(openDialogs) && isEditing(old)) {
      late = true;
      return;
    }
    if (old.nodeType !== next.nodeType || old.nodeName !== next.nodeName || nodeKey(old) !== nodeKey(next) || dialogContent(old) !== dialogContent(next)) {
      old.replaceWith(next);
      return;
    }
    if (old.nodeType !== Node.ELEMENT_NODE) {
      if (old.data !== next.data) old.data = next.data;
      return;
    }
    if (next.hasAttribute("data-pending")) return; // see loadLazyParts
    if (old.hasAttribute("data-keep")) {
      // A log updates itself. Replace it only while it has shown nothing.
      if (old.querySelector("[data-silent]") && old.textContent !== next.textContent) old.replaceWith(next);
      return;
    }
    for (const { name, value } of [...next.attributes]) {
      if (old.getAttribute(name) !== value && !(name === "open")) old.setAttribute(name, value);
    }
    for (const { name } of [...old.attributes]) {
      if (!next.hasAttribute(name) && name !== "open") old.removeAttribute(name);
    }
    const wanted = new Set([...next.children].map(nodeKey));
    const named = new Map();
    for (const child of [...old.children]) {
      const name = nodeKey(child);
      if (name && !wanted.has(name)) removeNode(child);
      else if (name && !named.has(name)) named.set(name, child);
    }
    let at = old.firstChild;
    for (const child of [...next.childNodes]) {
      const name = nodeKey(child), same = name && named.get(name);
      if (same) {
        named.delete(name);
        // Remove what precedes it instead of moving it, because a moved node loses the focus.
        while (at && at !== same && !nodeKey(at)) at = removeNode(at);
        if (same === at) at = at.nextSibling;
        else old.insertBefore(same, at);
        morph(same, child);
      } else if (at && !nodeKey(at) && !name && at.nodeName === child.nodeName) {
        const here = at;
        at = at.nextSibling;
        morph(here, child);
      } else {
        old.insertBefore(child, at);
      }
    }
    while (at) at = removeNode(at);
  }

  // removeNode removes a node, unless it is being edited, and returns its next sibling.
  function removeNode(node) {
    const behind = node.nextSibling;
    if (isEditing(node)) late = true;
    else node.remove();
    return behind;
  }

  // Times of refreshes, in milliseconds. The timeout exceeds pageTimeout in handler.go.
  const refreshTimeout = 30000, minPause = 100, firstRetry = 1000, maxPause = 10000;
  let retryDelay = 0; // 0 unless the last refresh failed

  // refresh fetches the page and patches it. It retries after a failure, because no further event
  // may arrive.
  async function refresh() {
    if (busy) {
      again = true;
      return;
    }
    busy = true;
    late = false;
    const began = performance.now();
    let failed = true;
    try {
      const url = location.href;
      const answer = await fetch(url, { credentials: "same-origin", signal: AbortSignal.timeout?.(refreshTimeout) });
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      if (url !== location.href) page.querySelector(".notice")?.remove(); // the notice expired meanwhile
      failed = answer.status >= 500 || answer.status === 429;
      const main = page.getElementById("main");
      if (main && answer.status === 403) { // access was revoked: replace the whole page
        morph(body, page.body);
        document.title = page.title;
        if (source) source.close();
        source = null;
      } else if (main && (answer.ok || answer.status === 404)) {
        showCopyButtons(main);
        morph(document.getElementById("main"), main);
        lazyOutdated = true;
        document.title = page.title;
        followLogs();
        updateTimes();
      }
    } catch { /* a failed request is retried below */ }
    retryDelay = failed ? Math.min(maxPause, Math.max(firstRetry, 2 * retryDelay)) : 0;
    // Refresh slow pages less often.
    setTimeout(() => {
      busy = false;
      if (again || failed && !document.hidden) {
        again = false;
        refresh();
      }
    }, Math.max(minPause, retryDelay, Math.min(maxPause, 4 * (performance.now() - began))));
  }

  document.addEventListener("toggle", event => {
    if (late && !event.target.open) refresh();
  }, true);

  function state(text, words) {
    if (!live) return;
    live.hidden = false;
    live.dataset.state = text;
    live.textContent = words;
  }

  // Browsers limit connections per host, so hidden pages hold none.
  function listen() {
    if (!body.dataset.changes || source || document.hidden) return;
    source = new EventSource(body.dataset.changes + "&index=" + index);
    source.onopen = () => state("on", "live");
    source.onmessage = event => {
      index = event.lastEventId || index;
      refresh();
    };
    source.onerror = () => {
      state("off", "reconnecting");
      if (source.readyState === EventSource.CLOSED) {
        source = null;
        refresh(); // shows the error if access was revoked
        setTimeout(listen, 3000);
      }
    };
  }
  document.addEventListener("visibilitychange", () => {
    if (document.hidden) {
      if (source) source.close();
      source = null;
    } else {
      listen();
      if (retryDelay) refresh();
    }
  });
  listen();

  // Logs follow new output, and can be paused and filtered.
  const followed = new Map(); // the AbortController of each followed log element
  function followLogs() {
    for (const [box, reading] of followed) {
      if (box.isConnected) continue;
      followed.delete(box);
      reading.abort();
    }
    for (const box of document.querySelectorAll(".log:not([data-followed])")) {
      box.dataset.followed = "";
      follow(box);
    }
  }
  document.addEventListener("visibilitychange", () => {
    if (document.hidden) for (const reading of followed.values()) reading.abort(); // frees the connections
  });
  // visible waits at least atLeast milliseconds, and until the page is visible.
  async function visible(atLeast) {
    await new Promise(go => setTimeout(go, atLeast));
    while (document.hidden) await new Promise(go => document.addEventListener("visibilitychange", go, { once: true }));
  }
  // ansiEscapes matches terminal escape sequences.
  const ansiEscapes = /\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\)|[()][0-9A-B]|[=>78DEHMc])/g;
  // localStamp converts the time at the start of a line to local time, without the date if it is today.
  function localStamp(line) {
    return line.replace(/^\d{4}-\S+Z/, stamp => {
      const local = at => new Date(at - 60000 * at.getTimezoneOffset()).toISOString().slice(0, -1).split("T");
      const [day, time] = local(new Date(stamp));
      return day === local(new Date())[0] ? time : day + " " + time;
    });
  }
  async function follow(box) {
    const view = box.querySelector("pre"), tools = box.querySelector(".tools");
    const search = tools.querySelector("input"), hold = tools.querySelector("button");
    const maxLines = 5000;
    let lines = view.textContent.split("\n"), held = null, due = false; // held: the lines when the user paused
    tools.hidden = false;
    const draw = () => {
      due = false;
      const wanted = search.value.toLowerCase();
      const below = view.scrollHeight - view.scrollTop - view.clientHeight < 40;
      const shown = held || lines;
      if ("silent" in box.dataset) return;
      const text = (wanted ? shown.filter(line => line.toLowerCase().includes(wanted)) : shown).join("\n");
      if (text === view.textContent) return;
      view.textContent = text;
      if (below) view.scrollTop = view.scrollHeight;
    };
    const soon = () => {
      if (!due) requestAnimationFrame(draw);
      due = true;
    };
    search.addEventListener("input", soon);
    hold.addEventListener("click", () => {
      held = held ? null : lines.slice();
      hold.textContent = held ? "Resume" : "Pause";
      soon();
    });
    view.scrollTop = view.scrollHeight;
    if (box.dataset.poll) { // merged logs, which are replaced as a whole
      const onScreen = () => (at => at.bottom > 0 && at.top < innerHeight)(box.getBoundingClientRect());
      for (let loaded = false; box.isConnected; await visible(2000)) {
        if (loaded && (held || !onScreen())) continue;
        try {
          const answer = await fetch(box.dataset.poll, { credentials: "same-origin" });
          if (!answer.ok && loaded) continue;
          const text = answer.ok ? await answer.text() : "Cannot read the logs. Retrying.";
          lines = (text || "No output yet.").replace(/\p{Bidi_Control}/gu, "").split("\n").map(line => localStamp(line).replace(ansiEscapes, ""));
          loaded = answer.ok;
          soon();
        } catch { /* retry at the next interval */ }
      }
      return;
    }
    if (!box.dataset.follow) {
      hold.hidden = true;
      return;
    }
    let pause = 0;
    for (await visible(0); box.isConnected; await visible(pause)) {
      const reading = new AbortController();
      followed.set(box, reading);
      pause = Math.min(15000, 1000 + 2 * pause);
      try {
        const answer = await fetch(box.dataset.follow, { credentials: "same-origin", signal: reading.signal });
        if (answer.status === 404 || answer.status >= 500) continue; // the task has not started, or its node is unreachable
        if (!answer.ok) return;
        const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
        let begun = false;
        for (;;) {
          const { done, value } = await reader.read();
          if (done) return;
          if (!begun) lines = [""];
          begun = true;
          pause = 0;
          delete box.dataset.silent;
          const more = value.replace(/\p{Bidi_Control}/gu, "").split("\n");
          more[0] = lines.pop() + more[0]; // the last line may end within an escape sequence
          lines.push(...more.map(line => line.replace(ansiEscapes, "")));
          if (lines.length > maxLines) lines = lines.slice(-maxLines);
          soon();
        }
      } catch { /* disconnected or hidden: resume at the end of the log */ }
    }
  }
  followLogs();

  // Forms that only reveal more of a page update it in place.
  document.addEventListener("submit", async event => {
    const form = event.target;
    if (!form.matches("form[data-here]")) return;
    event.preventDefault();
    const at = form.closest("[id]").id;
    try {
      const answer = await fetch(form.action, { method: "POST", body: new URLSearchParams(new FormData(form)), credentials: "same-origin" });
      const main = new DOMParser().parseFromString(await answer.text(), "text/html").getElementById("main");
      if (!main) throw new Error("no page");
      morph(document.getElementById("main"), main);
      document.getElementById(at)?.querySelector("[tabindex], a, button")?.focus();
    } catch {
      form.submit();
    }
  });

  // Search as you type. "/" focuses the field, the arrow keys move through the results, and Escape
  // closes them.
  const search = document.getElementById("search"), found = document.getElementById("found"), searchStatus = document.getElementById("search-status");
  const links = () => [...found.querySelectorAll("a")];
  let asked = 0, soon = 0;
  function close() {
    asked++;
    clearTimeout(soon);
    found.hidden = true;
    searchStatus.textContent = "";
  }
  async function find() {
    const number = ++asked;
    if (!search.value.trim()) return close();
    try {
      const answer = await fetch("/ui/search?q=" + encodeURIComponent(search.value), { credentials: "same-origin" });
      const page = new DOMParser().parseFromString(await answer.text(), "text/html").getElementById("findings");
      if (number !== asked || !page) return;
      found.replaceChildren(...page.childNodes);
      found.hidden = false;
      searchStatus.textContent = links().length + (links().length === 1 ? " result" : " results");
    } catch { /* Enter still opens the search page */ }
  }
  search.addEventListener("input", () => {
    clearTimeout(soon);
    soon = setTimeout(find, 120);
  });
  document.addEventListener("keydown", event => {
    const within = search.form.contains(event.target);
    if (event.key === "/" && !event.ctrlKey && !event.metaKey && !event.altKey && !event.target.closest("input, textarea, select, [contenteditable]")) {
      event.preventDefault();
      search.select();
    } else if (event.key === "Escape" && within && !found.hidden) {
      event.preventDefault();
      close();
      search.focus();
    } else if (event.key === "Escape" && !event.isComposing && !event.defaultPrevented) {
      const open = event.target === body ? document.querySelector(openDialogs) : event.target.closest(openDialogs);
      if (!open) return;
      event.preventDefault();
      open.open = false;
      open.querySelector("summary").focus();
    } else if (within && !found.hidden && (event.key === "ArrowDown" || event.key === "ArrowUp")) {
      event.preventDefault();
      const all = [search, ...links()];
      all[Math.max(0, Math.min(all.length - 1, all.indexOf(document.activeElement) + (event.key === "ArrowDown" ? 1 : -1)))].focus();
    }
  });
  document.addEventListener("focusin", event => {
    if (!search.form.contains(event.target)) close();
  });
  document.addEventListener("click", event => {
    if (!search.form.contains(event.target)) close();
  });

  // Show the result of an action briefly, and not again when the user returns to the page.
  const here = new URL(location.href);
  if (here.searchParams.has("done") || here.searchParams.has("renewed")) {
    setTimeout(() => {
      here.searchParams.delete("done");
      here.searchParams.delete("renewed");
      history.replaceState(null, "", here);
      document.querySelector(".notice")?.remove();
    }, 10000);
  }

  // A secret is shown once: reloading the page must not submit the form again.
  if (document.querySelector("[data-once]")) history.replaceState(null, "", location.href);
  function showCopyButtons(root) {
    for (const button of root.querySelectorAll("[data-copy]")) button.hidden = false;
  }
  showCopyButtons(document);
  document.addEventListener("click", async ({ target: button }) => {
    if (!button.dataset?.copy) return;
    const field = document.getElementById(button.dataset.copy);
    field.select();
    try {
      await navigator.clipboard.writeText(field.value);
    } catch { // there is no clipboard API without HTTPS
      if (!document.execCommand("copy")) return;
    }
    button.textContent = "Copied";
  });

  // The editor has line numbers, and #ID-L7 selects line 7 of the field ID.
  for (const gutter of document.querySelectorAll(".numbered pre")) {
    const field = gutter.nextSibling;
    const scroll = () => gutter.scrollTop = field.scrollTop;
    const count = () => {
      gutter.textContent = field.value.split("\n").map((_, i) => i + 1).join("\n") + "\n\n\n";
      scroll();
    };
    field.addEventListener("input", count);
    field.addEventListener("scroll", scroll);
    addEventListener("pageshow", count); // the browser may have restored the text
    gutter.hidden = false;
  }
  function selectLine(hash) {
    const [, id, line] = hash.match(/^#(source\d+)-L([1-9]\d*)$/) || [], field = document.getElementById(id);
    if (!field) return;
    const lines = field.value.split("\n").slice(0, line), end = lines.join("\n").length;
    field.focus();
    field.setSelectionRange(end - lines.at(-1).length, end);
    field.scrollTo(0, (line - 5) * parseFloat(getComputedStyle(field).lineHeight));
    field.scrollIntoView({ block: "nearest" });
  }
  addEventListener("pageshow", () => selectLine(location.hash));
  document.addEventListener("click", event => {
    if (!event.target.matches?.("a[href^='#source']")) return;
    event.preventDefault();
    selectLine(event.target.hash);
  });

  // Charts, usage, images and the audit log change without events, so poll them.
  setInterval(async () => {
    const old = document.querySelector("[data-refresh]");
    if (!old || document.hidden) return;
    try {
      const answer = await fetch(old.dataset.refresh, { credentials: "same-origin" });
      const next = new DOMParser().parseFromString(await answer.text(), "text/html").getElementById(old.id);
      if (next) morph(old, next);
      updateTimes();
    } catch { /* retry at the next interval */ }
  }, 30000);

  // A part with data-lazy is expensive, so a refresh has only a placeholder with data-pending. The part
  // is then fetched from the URL in data-lazy, at most every 10 seconds.
  (async function loadLazyParts() {
    for (;;) {
      const old = document.querySelector("[data-lazy]"), due = old && lazyOutdated;
      if (due) {
        lazyOutdated = false;
        try {
          const answer = await fetch(old.dataset.lazy, { credentials: "same-origin", signal: AbortSignal.timeout?.(refreshTimeout) });
          morph(old, new DOMParser().parseFromString(await answer.text(), "text/html").getElementById(old.id));
          updateTimes();
        } catch {
          lazyOutdated = true;
        }
      }
      await visible(due ? 10000 : 1000);
    }
  })();

  // Some things change without events, such as a disk that fills up. data-poll has the interval in
  // seconds, or nothing for the default.
  let ticks = 0;
  setInterval(() => {
    const polled = document.querySelector("[data-poll]:not(.log)");
    if (polled && ++ticks % (polled.dataset.poll || 15) === 0 && !document.hidden) refresh();
  }, 1000);

  // Update relative times locally.
  function span(seconds) {
    if (seconds < 60) return Math.floor(seconds) + " s";
    if (seconds < 3600) return Math.floor(seconds / 60) + " min";
    if (seconds < 172800) return Math.floor(seconds / 3600) + " h";
    return Math.floor(seconds / 86400) + " days";
  }
  function since(seconds) {
    if (seconds <= -10) return "in " + span(-seconds);
    return seconds < 10 ? "just now" : span(seconds) + " ago";
  }
  // The formats of absolute times, by their names in funcs.go.
  const minute = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" }, second = { ...minute, second: "2-digit" };
  const clockFormats = { minute, second, day: { month: "short", day: "numeric" }, date: { ...second, year: "numeric", month: "short", day: "numeric" } };
  function updateTimes() {
    for (const [name, format] of Object.entries(clockFormats)) {
      for (const time of document.querySelectorAll(`time[data-exact=${name}]`)) {
        const text = new Date(time.dateTime).toLocaleString(undefined, format);
        if (time.textContent !== text) time.textContent = text;
        time.title = time.dateTime;
      }
    }
    for (const time of document.querySelectorAll("time:not([data-exact])")) {
      const at = new Date(time.dateTime);
      const text = since((Date.now() - at) / 1000);
      if (time.textContent !== text) time.textContent = text;
      time.title = at.toLocaleString();
    }
  }
  setInterval(updateTimes, 5000);
  updateTimes();
})();
