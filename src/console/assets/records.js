
// Follows a topic live. Each answer holds the rows that have arrived, and the address of the next ones.
const FOLLOWED_ROWS_MAX = 200;
const FOLLOW_INTERVAL_MS = 1000;

function showArrived(card, rows) {
  if (rows.length === 0) return;
  const body = card.querySelector("tbody");
  body.prepend(...rows);
  card.querySelector(".records").hidden = false;
  card.querySelector(".empty")?.remove();
  card.querySelector(".pager > span")?.replaceChildren();
  if (body.rows.length <= FOLLOWED_ROWS_MAX) return;
  while (body.rows.length > FOLLOWED_ROWS_MAX) body.lastElementChild.remove();
  // The link to older records would now leave out the rows that were dropped.
  card.querySelector(".pager")?.remove();
}

function offerFollowing(button) {
  const state = document.getElementById("follow-state");
  // Each start and each pause begins a new run, and an answer to an earlier one is dropped.
  let run = 0;
  let isFollowing = false;

  function switchTo(follows, words) {
    isFollowing = follows;
    run += 1;
    button.textContent = follows ? "Pause" : "Resume";
    state.textContent = words;
    const address = new URL(location.href);
    if (follows) address.searchParams.set("follow", "true");
    else address.searchParams.delete("follow");
    history.replaceState(null, "", address);
    if (follows) poll(run);
  }

  async function poll(own) {
    while (own === run) {
      const answer = await load(button.dataset.next);
      if (own !== run) return;
      const arrived = answer?.page.getElementById("arrived");
      if (arrived) {
        button.dataset.next = arrived.dataset.next;
        showArrived(button.closest(".card"), [...arrived.rows]);
        // A warning about records that were passed over stays until the next one.
        const gaps = answer.page.getElementById("gaps-since");
        if (gaps.hasChildNodes()) replacePart(document.getElementById("gaps-since"), gaps);
      } else if (answer?.status === 401) {
        return switchTo(false, "You are logged out. Load the page again to log in.");
      } else if (answer !== null && answer.status < 500) {
        return switchTo(false, answer.page.querySelector("[role=alert]")?.textContent ?? "The topic cannot be read.");
      }
      await pause(FOLLOW_INTERVAL_MS);
    }
  }

  const toggle = () => switchTo(!isFollowing, isFollowing ? "Paused" : "Following");
  button.hidden = false;
  button.addEventListener("click", toggle);
  if (new URL(location.href).searchParams.has("follow")) toggle();
}

// Takes the rows and the state of one more step of a search into the page.
function showStep(page) {
  const list = document.querySelector(".records");
  const rows = [...page.querySelector(".records tbody").rows];
  list.querySelector("tbody")[list.classList.contains("goes-up") ? "prepend" : "append"](...rows);
  list.hidden &&= rows.length === 0;
  // The way back begins where the first step began.
  const backward = document.querySelector(".pager .backward");
  if (backward) page.querySelector(".pager .backward").replaceWith(backward);
  for (const part of ["#gaps", "#nothing", ".pager"]) document.querySelector(part)?.replaceWith(page.querySelector(part));
  if (!page.getElementById("search-on")) return document.getElementById("progress").replaceChildren();
  // The button stays the same element, so that no click on it is lost.
  document.getElementById("search-on").href = page.getElementById("search-on").getAttribute("href");
  for (const part of ["#progress progress", "#searched"]) document.querySelector(part).replaceWith(page.querySelector(part));
}

// Asks for one step of a search after the other, until it ends or is cancelled.
function offerSearching(link) {
  // Each start and each cancellation begins a new run, and an answer to an earlier one is dropped.
  let run = 0;
  let isSearching = false;

  function switchTo(searches, words) {
    isSearching = searches;
    run += 1;
    link.textContent = searches ? "Cancel" : "Search on";
    document.getElementById("search-state").textContent = words;
    if (searches) search(run);
  }

  async function search(own) {
    while (own === run && link.isConnected) {
      const answer = await load(link.href);
      if (own !== run) return;
      if (answer?.page.getElementById("progress")) showStep(answer.page);
      else switchTo(false, answer?.page.querySelector("[role=alert]")?.textContent ?? "The search has failed.");
    }
  }

  link.addEventListener("click", (event) => {
    event.preventDefault();
    switchTo(!isSearching, isSearching ? "The search was cancelled." : "Searching.");
  });
  link.click();
}

// The clipboard's own interface is missing on a page without TLS, unless that is on this machine.
async function copy(button) {
  const payload = button.closest(".card").querySelector(".payload");
  const field = Object.assign(document.createElement("textarea"), { value: payload.textContent });
  try {
    await navigator.clipboard.writeText(field.value);
  } catch {
    button.after(field);
    field.select();
    document.execCommand("copy");
    field.remove();
  }
  button.textContent = "Copied";
  setTimeout(() => (button.textContent = "Copy"), 2000);
}

addEventListener("click", ({ target }) => {
  if (target.matches("button.fold")) target.ariaExpanded = String(target.ariaExpanded === "false");
  if (target.matches("button.copy")) copy(target);
});

addEventListener("DOMContentLoaded", () => {
  const [button, link] = ["follow", "search-on"].map((id) => document.getElementById(id));
  if (button) offerFollowing(button);
  if (link) offerSearching(link);
  for (const each of document.querySelectorAll("button.copy")) each.hidden = false;
});
