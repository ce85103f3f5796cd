// The tests of hubs, one after another. tests/real/features/hubs.rs starts the cluster, and limits their time.
for (const name of ["chat", "protocols", "service", "programs", "limits", "frames", "guards", "handlers"]) require(`./${name}.js`);
