services:
  api:
    environment: {COLOUR: ultramarine}
