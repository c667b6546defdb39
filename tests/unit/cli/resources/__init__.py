"""Reading, exporting and planning resource documents."""
