// A page on file:// may start a worker from a blob, but not from a file. Search is the site's only worker.
// The build appends its source as `searchWorkerSource`.
if (location.protocol === "file:") {
  window.Worker = class extends Worker {
    constructor() {
      super(URL.createObjectURL(new Blob([searchWorkerSource], { type: "text/javascript" })));
    }
  };
}
