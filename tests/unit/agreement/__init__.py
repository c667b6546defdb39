"""The agreement between policy inspection and Envoy's configuration in random meshes."""
