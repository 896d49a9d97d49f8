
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
        replacePart(document.getElementById("gaps"), answer.page.getElementById("gaps"));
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

addEventListener("DOMContentLoaded", () => {
  const button = document.getElementById("follow");
  if (button) offerFollowing(button);
});
