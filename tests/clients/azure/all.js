// The tests of hubs, one after another. tests/real/features/hubs.rs starts the cluster, and limits their time.
// The last one leaves two nodes.
const names = ["chat", "protocols", "service", "programs", "limits", "frames", "guards", "handlers", "sessions"];
for (const name of names) require(`./${name}.js`);
