// Upload a video through the legacy route, then open it.

import { PAGE, enter, inReach, logIn, session } from "./session.js";

const [form] = document.forms;
const [button] = form.getElementsByTagName("button");
const [bar] = form.getElementsByTagName("progress");
const [output] = form.getElementsByTagName("output");

form.addEventListener("submit", (event) => {
  event.preventDefault();
  const { name } = form.file.files[0];
  const id = encodeURIComponent(session ? inReach(name) : name);
  const request = new XMLHttpRequest(); // fetch does not report the progress of an upload
  request.upload.onprogress = ({ loaded, total }) => (bar.value = loaded / total);
  request.onloadend = async () => {
    button.disabled = false;
    output.value = request.responseText || "The connection to the node broke. Try again.";
    if (request.status === 201) location.assign(`/play/${id}`);
    else if (request.status === 401 && (await logIn())) form.requestSubmit();
  };
  request.open("POST", `/upload/${id}`);
  for (const header of Object.entries(PAGE)) request.setRequestHeader(...header);
  request.send(new FormData(form));
  button.disabled = true;
  bar.hidden = false;
});

await enter(() => session.post.length > 0);
