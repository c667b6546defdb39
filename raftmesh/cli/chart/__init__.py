"""`raftmesh install control-plane`: the values of the Helm chart, and its templates rendered without Helm."""
