# Rank decision records below the manual's pages in search results.
search:
  boost: 0.1
