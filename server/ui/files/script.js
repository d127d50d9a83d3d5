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
    if (!event.target.matches(openDialogs)) return;
    for (const other of document.querySelectorAll(openDialogs)) other.open = other === event.target; // they share one place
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
  if ("incomplete" in body.dataset) refresh(); // a node was slow

  // An allocation's log follows new output, and can be paused and filtered.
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
    for (const placeholder of document.querySelectorAll("[data-logs]:not([data-followed])")) {
      placeholder.dataset.followed = "";
      placeholder.hidden = false;
      embedLogView(placeholder);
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

  // The log view of a job or a project. Its rows are consecutive lines of one search, and data-at has the
  // position before each, so any row can start or end a further request.
  async function fetchLogView(url) {
    const answer = await fetch(url, { credentials: "same-origin", signal: AbortSignal.timeout?.(refreshTimeout) });
    const page = new DOMParser().parseFromString(await answer.text(), "text/html");
    const view = page.querySelector(".log-view");
    if (view && answer.ok) return view;
    throw new Error(page.querySelector(".log-view [role=alert], main h1")?.textContent || answer.statusText);
  }
  // localTime formats a time as in RFC 3339, in local time and without a zone.
  const localTime = at => new Date(at - 60000 * at.getTimezoneOffset()).toISOString().slice(0, -1);
  // localRows returns a view's rows with local times, without the date if it is today.
  function localRows(view) {
    const rows = [...view.querySelector("ol").children], today = localTime(new Date()).slice(0, 11);
    for (const { firstChild: at } of rows) {
      at.textContent = localTime(new Date(at.textContent.replace(" ", "T") + "Z")).replace(today, "").replace("T", " ");
    }
    for (const zone of view.querySelectorAll("[data-utc]")) zone.remove();
    return rows;
  }
  async function embedLogView(placeholder) {
    for (let view = null; placeholder.isConnected; await visible(view ? 0 : 5000)) {
      try {
        view = await fetchLogView(placeholder.dataset.logs);
        for (const link of view.querySelectorAll(".tools a")) link.remove();
        placeholder.replaceWith(view);
        runLogView(view);
      } catch (error) {
        placeholder.textContent = "Cannot read the logs. " + error.message;
      }
    }
  }
  async function runLogView(box) {
    const maxRows = 3000, margin = 300; // lines are loaded within margin pixels of an end
    const [output, list, older, newer, notes, status, hold] = [".viewport", "ol", ".older", ".newer", ".notes", "[role=status]", ".tools button"].map(one => box.querySelector(one));
    const rowTime = row => BigInt(row.dataset.at.split(".")[0]);
    const below = () => output.scrollHeight - output.scrollTop - output.clientHeight;
    let follow = box.dataset.follow, loading = false, paused = false, failure = "";
    const isFollowing = () => follow && !paused && below() < 40;
    function showStatus() {
      status.textContent = failure || (isFollowing() ? "Following" : "");
      hold.hidden = !follow;
      hold.textContent = isFollowing() ? "Pause" : "Follow";
    }
    function setLink(link, url) {
      link.setAttribute("href", url);
      link.hidden = !url;
    }
    const copyLink = (link, view) => setLink(link, view.querySelector("." + link.className).getAttribute("href"));
    // keepInPlace calls change, and then scrolls a row back to where it was.
    function keepInPlace(row, change) {
      const top = row?.getBoundingClientRect().top;
      change();
      if (row?.isConnected) output.scrollTop += row.getBoundingClientRect().top - top;
    }
    function dropOldest() {
      if (list.children.length <= maxRows) return;
      while (list.children.length > maxRows) list.firstChild.remove();
      setLink(older, box.dataset.base + "&before=" + list.firstChild.dataset.at);
    }
    function prepend(view, rows) {
      keepInPlace(list.firstChild, () => {
        list.prepend(...rows);
        copyLink(older, view);
      });
      while (list.children.length > maxRows) {
        setLink(newer, box.dataset.base + "&after=" + list.lastChild.dataset.at);
        list.lastChild.remove();
        follow = "";
      }
    }
    function append(view, rows) {
      keepInPlace(list.lastChild, () => {
        list.append(...rows);
        dropOldest();
      });
      copyLink(newer, view);
      follow = view.dataset.follow;
    }
    // replaceEnd puts in the result of a poll, which repeats the newest rows. Equal ones stay, with their selection.
    function replaceEnd(view, rows) {
      if (!isFollowing()) return;
      const old = [...list.children], from = BigInt(new URL(follow, location).searchParams.get("from"));
      const isCut = !view.querySelector(".older").hidden;
      let at = old.findIndex(row => isCut ? row.dataset.at === rows[0].dataset.at : rowTime(row) >= from);
      if (at < 0 && isCut) copyLink(older, view); // more than a page is new, so the old rows no longer adjoin
      if (at < 0) at = isCut ? 0 : old.length;
      while (rows.length && old[at]?.dataset.at === rows[0].dataset.at && old[at].lastChild.textContent === rows[0].lastChild.textContent) {
        rows.shift();
        at++;
      }
      for (const row of old.slice(at)) row.remove();
      append(view, rows);
      output.scrollTop = output.scrollHeight;
    }
    // load fetches lines and passes them to add. The notes of polls replace each other, and the others stay.
    async function load(url, add) {
      if (loading) return;
      loading = true;
      try {
        const view = await fetchLogView(url), atEnd = isFollowing() && add === replaceEnd;
        const found = [...view.querySelector(".notes").children];
        for (const note of [...notes.children]) {
          if (add === replaceEnd && "polled" in note.dataset && !found.some(one => one.textContent === note.dataset.text)) note.remove();
        }
        for (const note of found) {
          if ([...notes.children].some(one => one.dataset.text === note.textContent)) continue;
          note.dataset.text = note.textContent;
          if (add === replaceEnd) note.dataset.polled = "";
          notes.append(note);
        }
        if (atEnd) output.scrollTop = output.scrollHeight;
        add(view, localRows(view));
        failure = "";
      } catch (error) {
        failure = "Cannot load lines. " + error.message;
      }
      loading = false;
      showStatus();
    }
    function loadAdjacent() {
      if (output.scrollTop < margin && !older.hidden) return load(older.href, prepend);
      if (below() < margin && !newer.hidden) return load(newer.href, append);
    }
    for (const note of notes.children) note.dataset.text = note.textContent;
    localRows(box);
    box.classList.add("scripted");
    const target = list.querySelector(".target");
    if (target) output.scrollTop = target.offsetTop - output.clientHeight / 2;
    else output.scrollTop = "end" in box.dataset ? output.scrollHeight : 0;
    output.addEventListener("scroll", () => {
      showStatus();
      if (!failure) loadAdjacent();
    });
    for (const [link, add] of [[older, prepend], [newer, append]]) {
      link.addEventListener("click", event => {
        event.preventDefault();
        load(link.href, add);
      });
    }
    hold.addEventListener("click", () => {
      paused = isFollowing();
      if (!paused) output.scrollTop = output.scrollHeight;
      showStatus();
    });
    for (showStatus(); box.isConnected;) {
      await visible(2000);
      const { top, bottom } = box.getBoundingClientRect();
      if (bottom < 0 || top > innerHeight) continue;
      if (isFollowing()) await load(follow, replaceEnd);
      else await loadAdjacent();
    }
  }
  // The search form has UTC without this script, and local time with it.
  for (const form of document.querySelectorAll(".log-search")) {
    const fields = form.querySelectorAll("[name=since], [name=until]");
    for (const zone of form.querySelectorAll("[data-utc]")) zone.remove();
    for (const field of fields) {
      if (field.defaultValue) field.defaultValue = localTime(new Date(field.defaultValue.replace(" ", "T") + "Z")).slice(0, 19).replace("T", " ");
    }
    form.addEventListener("formdata", ({ formData }) => {
      for (const { name, value } of fields) formData.set(name, new Date(value.replace(" ", "T")).toJSON() || value);
      for (const [name, value] of [...formData]) if (!value) formData.delete(name);
    });
    for (const select of form.querySelectorAll("select")) select.addEventListener("change", () => form.requestSubmit());
  }
  for (const box of document.querySelectorAll(".log-view")) runLogView(box);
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
  const menu = document.getElementById("more"); // it closes in the same ways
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
    } else if (event.key === "Escape" && menu.open) {
      menu.open = false;
      menu.querySelector("summary").focus();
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
  for (const type of ["focusin", "click"]) {
    document.addEventListener(type, event => {
      if (!search.form.contains(event.target)) close();
      if (!menu.contains(event.target)) menu.open = false;
    });
  }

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
  async function pollPart() {
    const old = document.querySelector("[data-refresh]");
    if (!old || document.hidden) return;
    try {
      const answer = await fetch(old.dataset.refresh, { credentials: "same-origin" });
      const next = new DOMParser().parseFromString(await answer.text(), "text/html").getElementById(old.id);
      if (next) morph(old, next);
      updateTimes();
    } catch { /* retry at the next interval */ }
  }
  setInterval(pollPart, 30000);
  if (document.querySelector("[data-refresh][data-pending]")) visible(0).then(pollPart); // a node was slow

  // A part with data-lazy is expensive, so a refresh has only a placeholder with data-pending. The part
  // is then fetched from the URL in data-lazy, at most every 10 seconds. Parts can share a URL.
  async function loadLazyParts(url) {
    try {
      const answer = await fetch(url, { credentials: "same-origin", signal: AbortSignal.timeout?.(refreshTimeout) });
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      for (const old of document.querySelectorAll("[data-lazy]")) {
        if (old.dataset.lazy !== url) continue;
        const next = page.getElementById(old.id);
        if (next) morph(old, next);
        else lazyOutdated = true;
      }
      updateTimes();
    } catch {
      lazyOutdated = true;
    }
  }
  (async () => {
    for (;;) {
      const urls = new Set(lazyOutdated ? [...document.querySelectorAll("[data-lazy]")].map(part => part.dataset.lazy) : []);
      if (urls.size) lazyOutdated = false;
      await Promise.all([...urls].map(loadLazyParts));
      await visible(urls.size ? 10000 : 1000);
    }
  })();

  // Some things change without events, such as a disk that fills up. data-poll has the interval in
  // seconds, or nothing for the default.
  let ticks = 0;
  setInterval(() => {
    const polled = document.querySelector("[data-poll]");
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
