# Bundles server/clients/console/web, and makes the library rally_console_files, which embeds the result (files.h).
option(RALLYPOINT_CONSOLE "embed the web console, which needs esbuild, React and jsdiff" ON)
set(node_modules /usr/share/nodejs)
if(DEFINED ENV{RALLY_NODE_MODULES})  # deploy/conda-env sets it.
  set(node_modules $ENV{RALLY_NODE_MODULES})
endif()
set(RALLY_NODE_MODULES ${node_modules} CACHE PATH "the folder that has the modules react, react-dom and diff")

function(rally_console_needs path package)
  if(NOT EXISTS "${path}")
    message(FATAL_ERROR "The web console needs the package ${package}. Run deploy/install-packages, "
      "or build without the console: -DRALLYPOINT_CONSOLE=OFF")
  endif()
endfunction()

function(rally_console_files)
  set(web ${CMAKE_SOURCE_DIR}/server/clients/console/web)
  set(out ${CMAKE_BINARY_DIR}/console)
  set(assembly "")
  set(rows "")
  set(embedded "")
  if(RALLYPOINT_CONSOLE)
    find_program(ESBUILD esbuild)
    rally_console_needs(${ESBUILD} esbuild)
    rally_console_needs(${RALLY_NODE_MODULES}/react node-react)
    rally_console_needs(${RALLY_NODE_MODULES}/react-dom node-react-dom)
    rally_console_needs(${RALLY_NODE_MODULES}/diff node-diff)
    find_file(RALLY_REACT_LICENSE NAMES LICENSE copyright
      PATHS ${RALLY_NODE_MODULES}/react /usr/share/doc/node-react NO_DEFAULT_PATH NO_CMAKE_FIND_ROOT_PATH REQUIRED)
    find_file(RALLY_DIFF_LICENSE NAMES LICENSE copyright
      PATHS ${RALLY_NODE_MODULES}/diff /usr/share/doc/node-diff NO_DEFAULT_PATH NO_CMAKE_FIND_ROOT_PATH REQUIRED)

    set(names index.html console.js console.css icon.svg licenses.txt)
    set(types text/html text/javascript text/css image/svg+xml text/plain)
    foreach(name type IN ZIP_LISTS names types)
      string(MAKE_C_IDENTIFIER rallypoint_${name} symbol)
      string(APPEND assembly "EMBED(${symbol}, \"${out}/${name}\");\nEMBED(${symbol}_gz, \"${out}/${name}.gz\");\n")
      string(APPEND rows "    {\"${name}\", \"${type}; charset=utf-8\", {${symbol}, ${symbol}_end}, {${symbol}_gz, ${symbol}_gz_end}},\n")
      list(APPEND embedded ${out}/${name} ${out}/${name}.gz)
    endforeach()

    file(GLOB_RECURSE sources CONFIGURE_DEPENDS ${web}/*)
    # The paths in web/tsconfig.json name Debian's modules, which esbuild would mix with those of RALLY_NODE_MODULES.
    file(CONFIGURE OUTPUT ${out}/tsconfig.json CONTENT [[{"compilerOptions": {"strict": true, "target": "ES2020"}}]])
    add_custom_command(OUTPUT ${embedded}
      COMMAND ${CMAKE_COMMAND} -E env NODE_PATH=${RALLY_NODE_MODULES} ${ESBUILD} console=${web}/main.tsx --outdir=${out} --tsconfig=tsconfig.json
        --bundle --minify --jsx=automatic --target=es2020 --log-level=warning "--define:process.env.NODE_ENV=\"production\""
      COMMAND ${CMAKE_COMMAND} -E copy ${web}/index.html ${web}/icon.svg ${out}
      COMMAND ${CMAKE_COMMAND} -E cat ${RALLY_REACT_LICENSE} ${RALLY_DIFF_LICENSE} > licenses.txt
      COMMAND gzip -9 --no-name --keep --force ${names}
      WORKING_DIRECTORY ${out} DEPENDS ${sources} COMMENT "Bundling the web console" VERBATIM)
  endif()

  set(source ${CMAKE_BINARY_DIR}/generated/console_files.cc)
  configure_file(${CMAKE_SOURCE_DIR}/server/clients/console/files.cc.in ${source} @ONLY)
  set_source_files_properties(${source} PROPERTIES OBJECT_DEPENDS "${embedded}")
  add_library(rally_console_files STATIC ${source})
  target_link_libraries(rally_console_files PRIVATE rally_flags)
endfunction()
rally_console_files()
