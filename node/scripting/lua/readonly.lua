-- Scripts see shared tables through empty proxies that reject writes. Lua 5.1 has no read-only tables, and a
-- script that replaced `string.format` would affect every later script.

local errors = ...

local error, setmetatable = error, setmetatable
local error_table = errors.error_table

-- Maps each proxy to its real table.
local contents = setmetatable({}, { __mode = "k" })

local function refuse_change()
    error("Attempt to modify a readonly table")
end

local function readonly(target, fallback)
    local proxy = {}
    contents[proxy] = target
    if fallback then
        setmetatable(target, { __index = fallback })
    end
    return setmetatable(proxy, { __index = target, __newindex = refuse_change })
end

local function refuse_if_readonly(value)
    if contents[value] then
        error(error_table("Attempt to modify a readonly table"), 0)
    end
end

return {
    contents = contents,
    refuse_change = refuse_change,
    readonly = readonly,
    refuse_if_readonly = refuse_if_readonly,
    -- The metatables of userdata, which must not get a finalizer.
    without_finalizers = setmetatable({}, { __mode = "k" }),
}
